"""Fixtures of the scenarios. A test that takes `library` runs once for each library."""

import os
import secrets
import signal
import tempfile
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from cluster import Server, new_database, skip
from install import install_missing, load
from libraries import CLIENTS, COUNTERS, IS_SOAK, LIBRARIES, Unavailable, for_soak
from processes import Process

# A background job ignores Ctrl-C, and the workers would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_addoption(parser):
    what = "only Python's scenarios, and those with the mark `quick`"
    parser.addoption("--quick", action="store_true", help=what)


def pytest_configure(config):
    # The processes of pytest-xdist inherit the variable.
    if not os.environ.get("BATON_INSTALLED"):
        folder = tempfile.TemporaryDirectory(prefix="baton-installed-")
        config.add_cleanup(folder.cleanup)
        os.environ["BATON_INSTALLED"] = folder.name


def installed_folder():
    return Path(os.environ["BATON_INSTALLED"]).resolve()


def packages_of(test):
    """The package of the test's `library`, and those in its `packages` marks."""
    packages = {package for mark in test.iter_markers("packages") for package in mark.args}
    if "library" in test.fixturenames:
        packages.add(LIBRARIES[test.callspec.params["library"]].package)
    return packages


def is_quick(test):
    is_asyncio = "library" in test.fixturenames and test.callspec.params["library"] == "asyncio"
    is_python = packages_of(test) <= {"python", "python-types"} and not is_asyncio
    return is_python or test.get_closest_marker("quick") is not None


def pytest_collection_modifyitems(config, items):
    if config.getoption("quick"):
        config.hook.pytest_deselected(items=[test for test in items if not is_quick(test)])
        items[:] = filter(is_quick, items)
    if IS_SOAK and config.getoption("timeout") is None:
        for test in items:
            test.add_marker(pytest.mark.timeout(900))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session):
    """pytest-xdist starts no test until this has returned in all its processes."""
    tests = [test for test in session.items if IS_SOAK or for_soak.mark not in test.iter_markers()]
    if not session.config.option.collectonly:
        install_missing(installed_folder(), sorted(set().union(*map(packages_of, tests))))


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


@pytest.fixture
def installed(request):
    """Looks up a package that was installed before the first test."""

    def installed(package):
        assert package in packages_of(request.node), f'add @pytest.mark.packages("{package}")'
        try:
            return load(installed_folder(), package)
        except Unavailable as reason:
            skip(str(reason))

    return installed


@pytest.fixture
def name():
    """The name of the test's group and topic."""
    return f"s{secrets.token_hex(6)}"


@pytest.fixture
def start(server, installed, tmp_path):
    """Starts a program with an installed package. It is killed at the end of the test.

    `create` names empty files in its working directory. `wrapper` is put before its command.
    """
    running = []

    def start(package, files, *arguments, create=(), wrapper=(), **environment):
        installation = installed(package)
        paths = [installation.folder / file for file in files]
        environment = {"BATON_SERVERS": server.addresses} | installation.environment | environment
        command = [*wrapper, *installation.command, *paths, *arguments]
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


@pytest.fixture(params=[pytest.param(p, marks=pytest.mark.packages(p)) for p in COUNTERS])
def counters(request, start, name):
    """Starts a library's example `counters`."""
    return partial(start, request.param, COUNTERS[request.param], GROUP=name)


@pytest.fixture
def database(name):
    """A connection to a new database, whose URL is in `url`."""
    psycopg = pytest.importorskip("psycopg")
    with new_database(name) as url, psycopg.connect(url, autocommit=True) as connection:
        connection.url = url
        yield connection


@pytest.fixture
def counter_tables(database: Any) -> Any:
    """A `database` with the tables of the example `counters`."""
    database.execute((CLIENTS / "counters.sql").read_text())
    return database
