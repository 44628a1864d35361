"""The fences of docs/workers/fences.md for stores other than PostgreSQL."""

import json
import shutil
import subprocess
import sys
import types

import pytest

from baton_client import testing
from cluster import skip
from libraries import for_soak, run
from test_pages import FILES
from testkit import WITH_PARENT, accepts, reserve_port, wait_until

# Names that a store could confuse, and the one with the longest resource.
KEYS = ["acme", "Acme", "acme ", "ácme", "a/b", "a%2Fb", "..", "}{", "a?b#c+", "🦀", "/" * 249]


def load(name):
    module = types.ModuleType(name)
    exec(compile(FILES[f"{name}.py"], name, "exec"), module.__dict__)
    return module


@pytest.fixture
def store(tmp_path):
    """Starts the server of a store, which ends with the test."""
    running = []

    def start(*command):
        port = reserve_port()
        command = WITH_PARENT + [part.replace("PORT", str(port)) for part in command]
        running.append(subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL))
        wait_until(lambda: accepts(port))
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
    if shutil.which("mariadbd") is None:
        skip("the fence for MySQL is not tested, it needs mariadbd")
    pymysql = pytest.importorskip("pymysql")
    data = tmp_path / "data"
    options = ["--no-defaults", f"--datadir={data}", "--user=root"]
    run("mariadb-install-db", *options, "--auth-root-authentication-method=normal")
    port = store("mariadbd", *options, "--port=PORT", "--bind-address=127.0.0.1", "--socket=s")
    db = pymysql.connect(host="127.0.0.1", port=port, user="root", database="test")
    with db.cursor() as cursor:
        cursor.execute(fence)
        cursor.execute("create table account (name varbinary(249) primary key, total int not null)")
        cursor.executemany("insert into account values (%s, 0)", [(key,) for key in KEYS])
    db.commit()

    def total(tenant):
        with db.cursor() as cursor:
            cursor.execute("select total from account where name = %s", (tenant.key,))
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

    return db, lambda tenant: load("dynamodb_fence").load(db, tenant)


def check_fence(name, db, total):
    """A former owner registers no more and saves no more."""
    fence = load(name)
    for number, key in enumerate(KEYS):
        # Tokens are above 2^50, and neighbours of each other. They fall from key to key, so two
        # keys cannot share a fence.
        first = 1_798_000_000_000_100 - 2 * number
        former, owner = (testing.guard(key=key, token=first + n, group="g" * 249) for n in (0, 1))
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


@for_soak
def test_the_fence_for_mysql(store, tmp_path):
    fence = load("mysql_fence")
    db, total = mysql_store(store, tmp_path, fence.FENCE)
    check_fence("mysql_fence", db, total)
    # Another group has a fence of its own, and the connection may idle again.
    other = testing.guard(key="acme", group="G" * 249)
    fence.register(db, other)
    fence.save(db, other, 3)
    with db.cursor() as cursor:
        cursor.execute("select @@wait_timeout")
        assert cursor.fetchone()[0] > 5


@for_soak
def test_the_fence_for_dynamodb(store):
    check_fence("dynamodb_fence", *dynamodb_store(store))


@for_soak
def test_the_fence_for_s3(store):
    db = aws_store(store, "s3")
    db.create_bucket(Bucket="accounts")

    def total(tenant):
        found = db.get_object(Bucket="accounts", Key=tenant.resource)
        return json.load(found["Body"])["total"]

    check_fence("s3_fence", db, total)
