"""Runs the examples of README.md and docs/ with the installed packages."""

import json
import os
import re
import signal
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cluster import Server, server_binary
from ingress import Ingress
from kafka_broker import Broker
from libraries import for_soak, run
from processes import Process
from testkit import ROOT, reserve_port, wait_until

pytestmark = pytest.mark.packages("python", "node")


def snippets(page):
    """The code of a page by the file name in its first line, and the commands without one."""
    files, commands = {}, []
    text = page.read_text(encoding="utf-8")
    for code in re.findall(r"```\w[\w,]*\n(.*?)```", text, re.S):
        if name := re.match(r"(?:#|//|--) (\w+\.\w+)\n", code):
            files[name[1]] = code
        else:
            commands.extend(code.splitlines())
    return files, commands


FILES = {path.name: path.read_text(encoding="utf-8") for path in ROOT.glob("docs/examples/*.*")}
COMMANDS = []
PAGES = [
    ROOT / "README.md",
    ROOT / "docs/getting-started/first-worker.md",
    ROOT / "docs/reference/protocol.md",
]
for page in (*PAGES, *sorted(ROOT.glob("docs/workers/*.md"))):
    files, commands = snippets(page)
    # Only one program of each name is run, so a page that repeats it must not change it.
    assert all(FILES.get(name, code) == code for name, code in files.items()), page
    FILES |= files
    COMMANDS += commands


def run_command(server, part, **environment):
    """Runs the first command of the pages that contains `part`."""
    line = next(line for line in COMMANDS if part in line)
    line = re.sub(r"\bbaton |cargo run -- ", lambda _: '"$BATON" ', line, count=1)
    environment |= {"BATON": server_binary(), "BATON_SERVERS": server.address}
    return run("sh", "-c", line, env=os.environ | environment, cwd=ROOT)


@pytest.fixture(scope="module")
def pages_server(tmp_path_factory):
    """A node of its own, because the pages fix the names of topics and groups."""
    with Server(tmp_path_factory.mktemp("pages")) as server:
        run_command(server, "topic declare orders")
        run_command(server, "keys add billing")
        yield server


@pytest.fixture
def example(pages_server, installed, start, name):
    """Starts an example of a page, or a module with the examples beside it."""

    own = f"pages-{name}"

    def example(name, *arguments, **environment):
        package = "node" if name.endswith(".mjs") else "python"
        folder = installed(package).folder / own
        if not folder.exists():
            (folder / "shop").mkdir(parents=True)
            for file, code in (FILES | DJANGO_PROJECT).items():
                (folder / file).write_text(code)
        environment = {"BATON_SERVERS": pages_server.addresses} | environment
        if name in FILES:
            return start(package, [folder / name], **environment)
        arguments = [str(argument).replace("FOLDER", str(folder)) for argument in arguments]
        return start(package, [], "-m", name, *arguments, **environment)

    return example


@pytest.fixture
def accounts(pages_server, database):
    database.execute(FILES["accounts.sql"])
    run_command(pages_server, "| baton keys set billing", DATABASE_URL=database.url)
    return database


def invoices(database):
    return [count for (count,) in database.execute("select invoices from account")]


@pytest.mark.parametrize("file", ["cleanup.py", "cleanup.mjs"])
def test_one_process_does_the_job_and_the_next_one_takes_over(example, file):
    owner = example(file)
    owner.wait_for("cleaning")
    other = example(file)
    owner.wait_for("cleaning", 4)
    assert other.output == ""
    owner.stop()
    other.wait_for("cleaning")
    other.stop()


def test_the_schedule_of_a_job_survives_a_restart(pages_server, example):
    first = example("report.py")
    wait_until(lambda: pages_server.offsets("report"))
    first.stop()
    second = example("report.py")
    wait_until(lambda: "granted" in second.log)
    example("export.py").wait_for("exported", 2)
    second.stop()
    assert (len(first.events("sending")), second.output) == (1, "")
    example("report.py", HOURS=1 / 3600).wait_for("sending", 2)


def test_the_fenced_table_has_every_update(example, accounts):
    processes = [example(file, DATABASE_URL=accounts.url) for file in ("bill.py", "bill.mjs")]
    wait_until(lambda: all(" has " in p.output for p in processes) and min(invoices(accounts)) > 1)
    for process in processes:
        process.stop()
    printed = re.findall(r" has \d+ invoices", "".join(p.output for p in processes))
    assert sum(invoices(accounts)) == len(printed) and len(invoices(accounts)) == 200


@pytest.mark.parametrize("file", ["ledger.py", "ledger.mjs"])
def test_a_prepared_worker_catches_up(pages_server, example, accounts, file):
    accounts.execute(FILES["entries.sql"])
    run_command(pages_server, "keys add ledger")
    first = example(file, DATABASE_URL=accounts.url)
    first.wait_for("balance", 4)
    second = example(file, DATABASE_URL=accounts.url)
    second.wait_for("balance")
    first.stop()
    wait_until(lambda: len({words[1] for words in second.events("balance")}) == 3)
    second.stop()
    # Each entry adds 1, so a worker that misses one prints a balance twice.
    printed = [(w[1], int(w[3])) for process in (first, second) for w in process.events("balance")]
    stored = "select tenant, row_number() over (partition by tenant) from entry"
    assert sorted(printed) == sorted(accounts.execute(stored))


def test_a_device_moves_to_another_region_and_gets_another_url(
    pages_server: Server, example: Callable[..., Process], tmp_path: Path
) -> None:
    urls = {}
    for name in ("DOOR", "YARD", "NEW"):
        (tmp_path / name).write_text(name)
        urls[f"{name}_URL"] = (tmp_path / name).as_uri()

    def wait_for_reading(process: Process, *words: str) -> None:
        wait_until(lambda: list(words) in process.events("read"))

    run_command(pages_server, "devices door --pool eu", **urls)
    run_command(pages_server, "devices yard --pool us", **urls)
    eu, us = example("poll.py", REGION="eu"), example("poll.py", REGION="us")
    wait_for_reading(eu, "door", "DOOR")
    wait_for_reading(us, "yard", "YARD")
    assert ["door", "DOOR"] not in us.events("read")
    run_command(pages_server, "devices door --pool us")
    wait_for_reading(us, "door", "DOOR")
    run_command(pages_server, "devices door --value", **urls)
    wait_for_reading(us, "door", "NEW")
    eu.stop()
    us.stop()
    assert {tuple(words) for words in eu.events("read")} == {("door", "DOOR")}


def test_the_settings_for_standbys(pages_server):
    run_command(pages_server, "consumer.standby.replicas")


def test_sqlalchemy(example, accounts):
    process = example("with_sqlalchemy.py", DATABASE_URL=accounts.url)
    wait_until(lambda: min(invoices(accounts)) > 0)
    process.stop()
    assert len(invoices(accounts)) == 200


@pytest.mark.parametrize("file", ["worker.py", "worker.mjs"])
def test_the_first_workers(example, file):
    process = example(file)
    wait_until(lambda: all(f"working on {k} " in process.output for k in ("acme", "bolt", "cato")))
    process.stop()


def test_the_worker_for_a_topic(example):
    process = example("orders.py")
    wait_until(lambda: "working on orders:11" in process.output)
    process.stop()


def test_the_routing_guide_quotes_the_example() -> None:
    guide = (ROOT / "docs/workers/routing.md").read_text()
    program = (ROOT / "clients/python/examples/counters.py").read_text()
    excerpts = re.findall(r"```python\n(.*?)```", guide, re.S)
    assert excerpts and [code for code in excerpts if f"\n{code}\n\n" not in program] == []


def test_the_routed_service_keeps_counting_when_a_server_stops(
    pages_server: Server, start: Callable[..., Process], database: Any
) -> None:
    def start_line(line: str) -> Process:
        variables, arguments = line.split("python clients/python/examples/counters.py")
        arguments = re.sub(r"\d+", lambda _: str(reserve_port()), arguments)
        settings = dict(variable.split("=") for variable in variables.split())
        settings |= {"BATON_SERVERS": pages_server.addresses, "DATABASE_URL": database.url}
        return start("python", ["counters.py"], *arguments.split(), **settings)

    def counts() -> list[int]:
        assert not caller.process.poll()
        return [json.loads(line)["count"] for line in caller.output.splitlines()]

    run_command(pages_server, "clients/counters.sql", DATABASE_URL=database.url)
    run_command(pages_server, "keys add counters")
    first, second, caller = (start_line(line) for line in COMMANDS if "/counters.py" in line)
    wait_until(lambda: len(counts()) >= 3 and "granted" in first.log and "granted" in second.log)
    first.stop()
    goal = len(counts()) + 4
    wait_until(lambda: len(counts()) >= goal)
    caller.stop()
    second.stop()
    assert counts() == [number // 3 + 1 for number in range(len(counts()))]


def test_the_route_of_a_key(pages_server):
    line = next(line for line in COMMANDS if "/routes?key=" in line)
    assert '"key":"acme"' in run("sh", "-c", line.replace("localhost:7600", pages_server.address))


def test_kafka_records(example):
    broker = Broker("orders")
    if "orders" not in broker.admin.list_topics(timeout=20).topics:
        broker.create(12)
    broker.write(1, "first")
    process = example("records.py", KAFKA=broker.address)
    wait_until(lambda: "orders:1 0 b'first'" in process.output)
    process.stop()


def test_a_member_in_shell(pages_server):
    code = FILES["member.sh"].replace("localhost:7600", pages_server.address)
    lines = run("sh", "-c", code).splitlines()
    assert lines[-2].startswith("epoch ") and "0,1,2,3,4,5" in lines[-2], lines
    assert pages_server.owners("shell") == {}


def test_the_unit_test():
    exec(compile(FILES["test_worker.py"], "test_worker.py", "exec"), {})


def status(port, path):
    try:
        with urllib.request.urlopen(f"http://localhost:{port}{path}", timeout=10) as response:
            return response.status
    except OSError as error:
        return getattr(error, "code", None)


@for_soak
def test_fastapi(pages_server, example):
    port = reserve_port()
    process = example("uvicorn", "api:app", "--workers", 2, "--port", port, "--app-dir", "FOLDER")
    wait_until(lambda: len(set(pages_server.owners("billing").values())) == 2)
    wait_until(lambda: status(port, "/ready") == 200 and process.events("working"))
    process.stop()
    assert pages_server.owners("billing") == {}


@for_soak
def test_uvicorn_accepts_requests_until_the_member_has_left(
    pages_server: Server, example: Callable[..., Process]
) -> None:
    port = reserve_port()
    with Ingress(pages_server.address) as ingress:
        process = example("service.py", PORT=port, BATON_SERVERS=ingress.url)
        wait_until(lambda: pages_server.owners("billing") and status(port, "/docs") == 200)
        refusals = ingress.pages["DELETE"] = [(503, "{}")] * 1_000
        process.signal(signal.SIGTERM)
        wait_until(lambda: len(refusals) < 1_000)
        assert status(port, "/docs") == 200
        ingress.pages.clear()
        # uvicorn raises the signal again after its shutdown.
        assert process.process.wait(60) == -signal.SIGTERM
    assert pages_server.owners("billing") == {}


DJANGO_PROJECT = {
    "shop/__init__.py": "",
    "shop/wsgi.py": """
import os, urllib.parse
from django.conf import settings
from django.core.wsgi import get_wsgi_application
url = urllib.parse.urlsplit(os.environ["DATABASE_URL"])
database = {"NAME": url.path[1:], "USER": url.username, "HOST": url.hostname, "PORT": url.port}
database |= {"ENGINE": "django.db.backends.postgresql", "OPTIONS": {"pool": True}}
settings.configure(
    DATABASES={"default": database}, INSTALLED_APPS=["shop"], ROOT_URLCONF="shop.urls",
    ALLOWED_HOSTS=["localhost"],
)
application = get_wsgi_application()
""",
    "shop/models.py": """
from django.db import models
class Account(models.Model):
    name = models.TextField(primary_key=True)
    invoices = models.IntegerField()
    class Meta:
        db_table = "account"
""",
    "shop/urls.py": """
from django.http import HttpResponse
from django.urls import path
from shop.models import Account
urlpatterns = [path("", lambda request: HttpResponse(Account.objects.count()))]
""",
}


@for_soak
@pytest.mark.parametrize("kind", ["sync", "gevent"])
def test_django_with_gunicorn(pages_server, example, accounts, kind):
    port = reserve_port()
    options = ["--config", "FOLDER/gunicorn_conf.py", "--chdir", "FOLDER", "--worker-class", kind]
    options += ["--workers", 2, "--bind", f"127.0.0.1:{port}"]
    process = example("gunicorn", "shop.wsgi", *options, DATABASE_URL=accounts.url)
    wait_until(lambda: len(set(pages_server.owners("billing").values())) == 2)
    wait_until(lambda: min(invoices(accounts)) > 1 and status(port, "/") == 200)
    process.stop()
    assert pages_server.owners("billing") == {} and "Traceback" not in process.log
