"""The libraries, and how each one is built and installed outside the repository."""

import os
import re
import shutil
import subprocess
import sys
import zipfile
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import pytest

from testkit import ROOT, baton_path, rebuild

CLIENTS = ROOT / "clients"
WORKERS = Path(__file__).parent / "workers"
IS_SOAK = bool(os.environ.get("BATON_SOAK"))
for_soak = pytest.mark.skipif(not IS_SOAK, reason="a part of the soak")
# They need a native build, which `npm run soak` in clients/typescript makes.
NATIVE_NODE_CLIENTS = ["node-rdkafka", "@confluentinc/kafka-javascript"]
# With two processors, a few handlers can occupy all carriers of virtual threads.
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:ActiveProcessorCount=2", "-jar"]


@dataclass
class Library:
    """A library in one style of programming."""

    package: str
    worker: list[str]
    postgres_drivers: list[str] = field(default_factory=list)
    kafka_clients: list[str] = field(default_factory=list)


def built_native_clients():
    modules = CLIENTS / "typescript" / "node_modules"
    return [name for name in NATIVE_NODE_CLIENTS if IS_SOAK and (modules / name).exists()]


LIBRARIES = {
    "python": Library(
        "python", ["worker.py"], ["psycopg", "psycopg2"], ["confluent-kafka", "kafka-python"]
    ),
    "asyncio": Library("python", ["worker_asyncio.py"], ["psycopg", "asyncpg"], ["aiokafka"]),
    "node": Library("node", ["worker.mjs"], ["pg"], ["kafkajs", *built_native_clients()]),
    "rust": Library("rust", []),
    "go": Library("go", ["worker"], ["pgx", "pgxpool", "pq"]),
    "java": Library("java", ["Worker.jar"], ["pgjdbc"]),
}
# The files of the example `counters`, by package.
COUNTERS = {
    "python": ["counters.py"],
    "node": ["counters.mjs"],
    "rust-counters": [],
    "go": ["counters"],
    "java": ["Counters.jar"],
}


@dataclass
class Installation:
    """A project that has a package. `command` runs a program that is in `folder`."""

    folder: Path
    command: list[str]
    environment: dict[str, str] = field(default_factory=dict)


class Unavailable(Exception):
    """A package cannot be built on this machine, so its tests are skipped."""


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=900, **options)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def install_python(folder):
    """The wheel. Drivers and frameworks come from the environment that runs the tests."""
    pip = [sys.executable, "-m", "pip", "--quiet"]
    run(
        *pip,
        "wheel",
        "--no-deps",
        "--no-build-isolation",
        "--wheel-dir",
        folder,
        CLIENTS / "python",
    )
    run(*pip, "install", "--target", folder / "site", next(folder.glob("baton_client-*.whl")))
    for worker in [*WORKERS.glob("*.py"), CLIENTS / "python" / "examples" / "counters.py"]:
        shutil.copy(worker, folder)
    return Installation(folder, [sys.executable, "-u"], {"PYTHONPATH": str(folder / "site")})


def install_python_types(folder: Path) -> Installation:
    """The wheel and a filled mypy cache, with which a type check needs little CPU time."""
    installation = install_python(folder)
    installation.environment["MYPY_CACHE_DIR"] = str(folder / "cache")
    mypy = [sys.executable, "-m", "mypy", "--strict"]
    code = "from baton_client import kafka, postgres"
    run(*mypy, "-c", code, cwd=folder, env=installation.environment)
    return installation


def install_node(folder):
    source = CLIENTS / "typescript"
    if shutil.which("npm") is None or not (source / "dist").exists():
        raise Unavailable(
            "Node.js is not tested: run `npm ci && npm run build` in clients/typescript"
        )
    run("npm", "pack", "--ignore-scripts", "--pack-destination", folder, cwd=source)
    (folder / "package.json").write_text("{}")
    package = next(folder.glob("baton-client-*.tgz"))
    run("npm", "install", "--no-audit", "--no-fund", package, "pg", "kafkajs", cwd=folder)
    # `npm run soak` may build them only after this installation.
    for name in NATIVE_NODE_CLIENTS:
        link = folder / "node_modules" / name
        link.parent.mkdir(exist_ok=True)
        link.symlink_to(source / "node_modules" / name)
    for worker in [*WORKERS.glob("*.mjs"), source / "examples" / "counters.mjs"]:
        shutil.copy(worker, folder)
    return Installation(folder, ["node"])


def install_rust(example, folder):
    """An example is a crate of its own, so it sees only the public API."""
    built = baton_path().parent / "examples" / example
    if not built.exists():
        raise Unavailable(
            f"Rust is not tested: run `cargo build -p baton-client --example {example}`"
        )
    if not os.environ.get("BATON"):
        rebuild("-p", "baton-client", "--example", example)
    return Installation(folder, [shutil.copy(built, folder)])


def install_go(folder: Path) -> Installation:
    """A module that has a copy of the library, with the worker and all examples as programs."""
    if shutil.which("go") is None:
        raise Unavailable("Go is not tested: it needs the command go")
    project = folder / "project"
    shutil.copytree(CLIENTS / "go", folder / "baton")
    shutil.copytree(CLIENTS / "go" / "examples", project)
    shutil.copytree(WORKERS / "go", project / "worker")
    for file in ("go.mod", "go.sum"):
        shutil.move(project / "worker" / file, project)
    store = project / "counters" / "store.go"
    store.write_text(store.read_text().replace('// _ "github.com/', '_ "github.com/'))
    readme = (CLIENTS / "go" / "README.md").read_text(encoding="utf-8")
    for code, name in re.findall(r"```go\n(// (\w+)\.go\n.*?)```", readme, re.S):
        (project / name).mkdir()
        (project / name / "main.go").write_text(code)
    run("go", "mod", "edit", "-replace=baton=../baton", cwd=project)
    race = ["-race"] if IS_SOAK else []
    run("go", "build", "-buildvcs=false", *race, "-o", folder, "./...", cwd=project)
    return Installation(folder, [], {"GORACE": "halt_on_error=1"})


def maven(source: Path, folder: Path, *arguments: str) -> None:
    """Builds a copy of a project."""
    if shutil.which("mvn") is None:
        raise Unavailable("Java is not tested: it needs a JDK and Maven")
    shutil.copytree(source, folder, ignore=shutil.ignore_patterns("target"))
    quick = ["-Dmaven.test.skip", "-Dmaven.javadoc.skip"]
    options = {"MAVEN_OPTS": " ".join([*JAVA[1:3], os.environ.get("MAVEN_OPTS", "")])}
    run("mvn", "-B", "-q", *quick, *arguments, cwd=folder, env=os.environ | options)


def install_java(folder: Path) -> Installation:
    """The jar and the JDBC driver, and a jar that starts each program."""
    copy = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy"
    driver = ["-Dartifact=org.postgresql:postgresql:42.7.15", "-DoutputDirectory=target"]
    maven(CLIENTS / "java", folder / "library", "package", copy, *driver)
    jars = [str(jar.relative_to(folder)) for jar in folder.glob("library/target/*.jar")]
    sources = [*WORKERS.glob("java/*.java"), *CLIENTS.glob("java/examples/*.java")]
    javac = ["javac", "-Xlint:all", "-Werror", "-cp", os.pathsep.join(jars), "-d", "classes"]
    run(*javac, *sources, cwd=folder)
    path = "\n  ".join(["classes/", *jars])
    for main in ("Worker", "Counters", "Calls", "Hook", "Grace", "FullHeap", "TwoRuns"):
        with zipfile.ZipFile(folder / f"{main}.jar", "w") as jar:
            jar.writestr("META-INF/MANIFEST.MF", f"Main-Class: {main}\nClass-Path: {path}\n")
    # The JVM decodes its arguments by the locale.
    return Installation(folder, JAVA, {"LC_ALL": "C.UTF-8"})


def java_readme_blocks(language: str) -> list[str]:
    page = (CLIENTS / "java" / "README.md").read_text()
    return re.findall(rf"```{language}\n(.*?)```", page, re.DOTALL)


def install_java_projects(folder: Path) -> Installation:
    """As in the library's README, which installs it into the local Maven repository."""
    maven(CLIENTS / "java", folder / "library", "install")
    maven(CLIENTS / "java" / "examples" / "spring", folder / "spring", "package")
    project = folder / "readme"
    project.mkdir()
    (project / "pom.xml").write_text(java_readme_blocks("xml")[0])
    run("mvn", "-B", "-q", "dependency:copy-dependencies", cwd=project)
    return Installation(folder, JAVA)


INSTALLERS = {
    "python": install_python,
    "python-types": install_python_types,
    "node": install_node,
    "go": install_go,
    "rust": partial(install_rust, "scenario"),
    "rust-counters": partial(install_rust, "counters"),
    "java": install_java,
    "java-projects": install_java_projects,
}
SOAK_PACKAGES = ["java-projects"]
