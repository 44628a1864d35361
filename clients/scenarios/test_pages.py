"""Runs the snippets of docs/members.md and README.md, with packages that are built and installed
outside the repository."""

import os
import re
import shutil
import signal
import subprocess
import sys
import time
import types
from pathlib import Path

import pytest

from baton_client import testing
from conftest import free_port, skip

ROOT = Path(__file__).parents[3]
CLIENTS = ROOT / "clients"


def snippets(page):
    """The code of a page by the file name in its first line, and the commands without one."""
    files, commands = {}, []
    text = (ROOT / page).read_text(encoding="utf-8")
    for code in re.findall(r"```\w[\w,]*\n(.*?)```", text, re.S):
        if name := re.match(r"(?:#|//|--) (\w+\.\w+)\n", code):
            files[name[1]] = code
        else:
            commands.extend(code.splitlines())
    return files, commands


FILES, COMMANDS = snippets("docs/members.md")
README, _ = snippets("README.md")


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, **options)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    """The interpreter of a new environment with the built package."""
    folder = tmp_path_factory.mktemp("python")
    run(sys.executable, "-m", "pip", "wheel", "--no-deps", "-w", folder, CLIENTS / "python")
    run(sys.executable, "-m", "venv", folder / "venv")
    program = folder / "venv" / "bin" / "python"
    wheel = next(folder.glob("baton_client-*.whl"))
    run(program, "-m", "pip", "install", "--quiet", wheel, "psycopg[binary]", "confluent-kafka")
    return [str(program), "-u"], folder


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """Node.js in a new project with the built package."""
    if shutil.which("npm") is None or not (CLIENTS / "typescript" / "dist").exists():
        skip("the page is not tested with Node.js: run `npm run build` in clients/typescript")
    folder = tmp_path_factory.mktemp("node")
    run("npm", "pack", "--pack-destination", folder, cwd=CLIENTS / "typescript")
    (folder / "package.json").write_text("{}")
    package = next(folder.glob("baton-client-*.tgz"))
    run("npm", "install", "--no-audit", "--no-fund", package, "pg", cwd=folder)
    return ["node"], folder


@pytest.fixture
def start(server, request, tmp_path):
    """Starts a snippet as a program, which ends with the test."""
    running = []

    def start(language, name, code, **environment):
        command, folder = request.getfixturevalue(language)
        (folder / name).write_text(code)
        settings = {"BATON_SERVERS": server.address, **environment}
        inherited = {k: v for k, v in os.environ.items() if k != "PYTHONPATH"}
        output = tmp_path / f"{len(running)}.log"
        process = subprocess.Popen(
            [*command, name],
            cwd=folder,
            env=inherited | settings,
            stdout=output.open("w"),
            stderr=subprocess.STDOUT,
        )
        process.output = output.read_text
        running.append(process)
        return process

    yield start
    for process in running:
        process.kill()
        process.wait()


def stop(process):
    process.send_signal(signal.SIGTERM)
    assert process.wait(30) == 0, process.output()


@pytest.fixture(scope="module", autouse=True)
def topics(server):
    """The commands of the page that declare topics."""
    declared = [line for line in COMMANDS if line.startswith("curl")]
    assert len(declared) == 2, declared
    for line in declared:
        run("sh", "-c", line.replace("localhost:7600", server.address))


@pytest.mark.parametrize("language", ["python", "node"])
def test_one_process_does_the_job_and_the_next_one_takes_over(server, start, language):
    name = "cleanup.py" if language == "python" else "cleanup.mjs"
    processes = [start(language, name, FILES[name]) for _ in range(2)]
    server.wait_until(lambda: any("cleaning up" in p.output() for p in processes))
    time.sleep(2)
    owner, other = sorted(processes, key=lambda p: "cleaning up" not in p.output())
    assert other.output() == ""
    stop(owner)
    server.wait_until(lambda: "cleaning up" in other.output(), 10)
    stop(other)


def test_the_fenced_table_has_every_update(server, start, postgres_url):
    psycopg = pytest.importorskip("psycopg")
    with psycopg.connect(postgres_url) as db:
        db.execute("drop table if exists account, baton_fence")
        db.execute(FILES["accounts.sql"])
    names = {"python": "bill.py", "node": "bill.mjs"}
    settings = {"DATABASE_URL": postgres_url}
    processes = [start(kind, name, FILES[name], **settings) for kind, name in names.items()]
    server.wait_until(lambda: all("has 3 invoices" in p.output() for p in processes))
    for process in processes:
        stop(process)
    printed = re.findall(r"tenants:(\d+) has (\d+) ", "".join(p.output() for p in processes))
    with psycopg.connect(postgres_url) as db:
        stored = dict(db.execute("select id, invoices from account").fetchall())
    assert sum(stored.values()) == len(printed) and len(stored) == 12


@pytest.mark.parametrize(("language", "name"), [("python", "worker.py"), ("node", "worker.mjs")])
def test_the_workers_of_the_readme(server, start, language, name):
    assert server.call("PUT", "/v1/topics/orders", {"partitions": 12})
    process = start(language, name, README[name])
    server.wait_until(lambda: "working on orders:11" in process.output())
    stop(process)


def test_records_of_kafka(server, start):
    kafka = pytest.importorskip("confluent_kafka")
    assert server.call("PUT", "/v1/topics/orders", {"partitions": 12})
    producer = kafka.Producer({"test.mock.num.brokers": 1, "bootstrap.servers": "mock"})
    brokers = producer.list_topics(timeout=10).brokers.values()
    producer.produce("orders", "first", partition=1)
    assert producer.flush(20) == 0
    address = ",".join(f"{broker.host}:{broker.port}" for broker in brokers)
    process = start("python", "records.py", FILES["records.py"], KAFKA=address)
    server.wait_until(lambda: "orders:1 0 b'first'" in process.output())
    stop(process)


def test_a_member_in_shell(server):
    code = FILES["member.sh"].replace("localhost:7600", server.address)
    lines = run("sh", "-c", code).splitlines()
    assert lines[-2].startswith("epoch ") and "0,1,2,3,4,5" in lines[-2], lines
    assert server.owners("shell") == {}


def test_the_unit_test():
    exec(compile(FILES["test_worker.py"], "test_worker.py", "exec"), {})


def wait_for_port(port):
    import socket

    end = time.monotonic() + 60
    while socket.socket().connect_ex(("127.0.0.1", port)):
        assert time.monotonic() < end, "the store does not start"
        time.sleep(0.1)


@pytest.fixture
def store(tmp_path):
    """Starts the server of a store, which ends with the test."""
    running = []

    def start(*command):
        port = free_port()
        command = [part.replace("PORT", str(port)) for part in command]
        running.append(subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL))
        wait_for_port(port)
        return port

    yield start
    for process in running:
        process.terminate()
        process.wait(30)


def redis_store(store):
    if shutil.which("redis-server") is None:
        skip("the fence for Redis is not tested, it needs redis-server")
    redis = pytest.importorskip("redis")
    port = store("redis-server", "--port", "PORT", "--save", "", "--bind", "127.0.0.1")
    db = redis.Redis(port=port, decode_responses=True)
    return db, lambda tenant: int(db.get(f"{{{tenant.resource}}}:total"))


def mysql_store(store, tmp_path, fence):
    pymysql = pytest.importorskip("pymysql")
    data = tmp_path / "data"
    options = ["--no-defaults", f"--datadir={data}", "--user=root"]
    run("mariadb-install-db", *options, "--auth-root-authentication-method=normal")
    port = store("mariadbd", *options, "--port=PORT", "--bind-address=127.0.0.1", "--socket=s")
    db = pymysql.connect(host="127.0.0.1", port=port, user="root", database="test")
    with db.cursor() as cursor:
        cursor.execute(fence)
        cursor.execute("create table account (id int primary key, total int not null)")
        cursor.execute("insert into account values (17, 0)")
    db.commit()

    def total(tenant):
        with db.cursor() as cursor:
            cursor.execute("select total from account where id = %s", (tenant.partition,))
            return cursor.fetchone()[0]

    return db, total


def aws_store(store, service):
    boto3 = pytest.importorskip("boto3")
    port = store(sys.executable, "-m", "moto.server", "--host", "127.0.0.1", "--port", "PORT")
    keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
    address = f"http://127.0.0.1:{port}"
    return boto3.client(service, region_name="us-east-1", endpoint_url=address, **keys)


def dynamodb_store(store):
    db = aws_store(store, "dynamodb")
    db.create_table(
        TableName="accounts",
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )

    def total(tenant):
        item = db.get_item(TableName="accounts", Key={"id": {"S": tenant.resource}})["Item"]
        return int(item["total"]["N"])

    return db, total


def check_fence(name, db, total):
    """A former owner registers no more and saves no more."""
    fence = types.ModuleType(name)
    exec(compile(FILES[f"{name}.py"], name, "exec"), fence.__dict__)
    # Tokens are above 2^50, and neighbours of each other.
    tokens = (1_798_000_000_000_001, 1_798_000_000_000_002)
    former, owner = (testing.guard("tenants", 17, token) for token in tokens)
    former_state = fence.register(db, former) or ()
    former_state = fence.save(db, former, 1, *former_state) or ()
    owner_state = fence.register(db, owner) or ()
    with pytest.raises(Exception, match=r"FENCED|another process|[Cc]ondition"):
        fence.save(db, former, 99, *former_state)
    assert total(former) == 1
    fence.save(db, owner, 2, *owner_state)
    assert total(owner) == 2


def test_the_fence_for_redis(store):
    check_fence("redis_fence", *redis_store(store))


# They need more programs: `cargo xtask soak members` runs them.
for_soak = pytest.mark.skipif(not os.environ.get("BATON_SOAK"), reason="a part of the soak")


@for_soak
def test_the_fence_for_mysql(store, tmp_path):
    names = {}
    exec(FILES["mysql_fence.py"], names)
    check_fence("mysql_fence", *mysql_store(store, tmp_path, names["FENCE"]))


@for_soak
def test_the_fence_for_dynamodb(store):
    check_fence("dynamodb_fence", *dynamodb_store(store))


@for_soak
def test_the_fence_for_s3(store):
    import json

    db = aws_store(store, "s3")
    db.create_bucket(Bucket="accounts")

    def total(tenant):
        found = db.get_object(Bucket="accounts", Key=tenant.resource)
        return json.load(found["Body"])["total"]

    check_fence("s3_fence", db, total)
