"""Fixtures of the scenarios. A test that takes `library` runs once for each library."""

import fcntl
import os
import pickle
import secrets
import shutil
import signal

import pytest

from cluster import Server, needed
from libraries import INSTALLERS, IS_SOAK, LIBRARIES
from processes import Process

# A background job ignores Ctrl-C, and the workers would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_generate_tests(metafunc):
    names = metafunc.fixturenames
    for argument, attribute in (("driver", "postgres_drivers"), ("client", "kafka_clients")):
        if argument in names:
            pairs = [(n, d) for n, lib in LIBRARIES.items() for d in getattr(lib, attribute)]
            metafunc.parametrize(("library", argument), pairs)
            return
    if "library" in names:
        metafunc.parametrize("library", LIBRARIES)


@pytest.fixture(scope="session")
def server(tmp_path_factory):
    with Server(tmp_path_factory.mktemp("cluster"), nodes=3 if IS_SOAK else 1) as server:
        yield server


@pytest.fixture(scope="session")
def installed(tmp_path_factory):
    """Installs a package when the first test needs it, once for all processes of pytest-xdist."""
    base = tmp_path_factory.getbasetemp()
    base = base.parent if "PYTEST_XDIST_WORKER" in os.environ else base

    def install(package):
        folder, record = base / f"installed-{package}", base / f"installed-{package}.pickle"
        with (base / f"installed-{package}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not record.exists():
                shutil.rmtree(folder, ignore_errors=True)
                folder.mkdir()
                record.write_bytes(pickle.dumps(INSTALLERS[package](folder)))
        return pickle.loads(record.read_bytes())

    return install


@pytest.fixture
def name():
    """The name of the test's group and topic."""
    return f"s{secrets.token_hex(6)}"


@pytest.fixture
def start(server, installed, tmp_path):
    """Starts a program with an installed package. It is killed at the end of the test.

    `create` names empty files in its working directory.
    """
    running = []

    def start(package, files, *arguments, create=(), **environment):
        installation = installed(package)
        paths = [installation.folder / file for file in files]
        environment = {"BATON_SERVERS": server.addresses} | installation.environment | environment
        command = [*installation.command, *paths, *arguments]
        folder = tmp_path / f"process-{len(running)}"
        running.append(Process(command, folder, environment, create))
        return running[-1]

    yield start
    for process in running:
        process.kill()
        # pytest shows this if the test has failed.
        print(f"--- {process.folder.name}\n{process.output[-2_000:]}\n{process.log[-3_000:]}")


@pytest.fixture
def worker(server, start, library, name):
    """Starts the library's worker program with one of the handlers of README.md."""
    chosen = LIBRARIES[library]
    # No lease expires because the machine is busy. Tests of expiry shorten it.
    server.set_session(name, 60_000)

    def worker(handler, **environment):
        environment = {"GROUP": name, "TOPIC": name} | environment
        return start(chosen.package, chosen.worker, handler, **environment)

    return worker


@pytest.fixture
def database(name):
    """A connection to a new database, whose URL is in `url`."""
    psycopg = pytest.importorskip("psycopg")
    url = needed("BATON_POSTGRES", "the fence")
    with psycopg.connect(url, autocommit=True) as admin:
        admin.execute(f"create database {name}")
        own = f"{url.rpartition('/')[0]}/{name}"
        with psycopg.connect(own, autocommit=True) as connection:
            connection.url = own
            yield connection
        admin.execute(f"drop database {name} with (force)")
