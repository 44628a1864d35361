"""Each library's public names and signatures are those in `public-names/`.

BLESS=1 updates the lists. A line that disappears or changes can break users' programs.
"""

import os
import re
import zipfile
from pathlib import Path

import pytest

from libraries import CLIENTS, WORKERS, run

LISTS = Path(__file__).parent / "public-names"


def python(installation):
    environment = {"PYTHONPATH": str(installation.folder)} | installation.environment
    return run(*installation.command, WORKERS / "public_names.py", env=environment).splitlines()


def node(installation):
    folder = installation.folder / "node_modules" / "baton-client" / "dist"
    exported = re.findall(r"from './(.+)\.js'", (folder / "index.d.ts").read_text())
    for module in ["index", *exported, "kafka", "postgres", "testing"]:
        text = re.sub(r"/\*.*?\*/", "", (folder / f"{module}.d.ts").read_text(), flags=re.S)
        yield f"// {module}"
        yield from (line for line in text.splitlines() if not re.match(r"import |\s*(#|$)", line))


def go(installation):
    for package in (".", "./postgres", "./batontest"):
        text = run("go", "doc", "-all", package, cwd=installation.folder / "baton")
        for line in re.findall(r"^(?:package|func|type|var|const) .*|^\t[A-Z].*", text, re.M):
            yield re.sub(r" +", " ", re.split(r" = | //", line)[0]).rstrip()


def java(installation):
    (jar,) = installation.folder.glob("library/target/baton-client-*.jar")
    with zipfile.ZipFile(jar) as archive:
        classes = re.findall(r"^(baton/client/[^/\n]+)\.class", "\n".join(archive.namelist()), re.M)
    text = re.sub(r"\b([a-z]+\.)+(?=[A-Z])", "", run("javap", "-public", "-cp", jar, *classes))
    for declaration in sorted(re.findall(r"^public .*?\n}", text, re.M | re.S)):
        head, *members, end = declaration.splitlines()
        yield from [head, *sorted(members), end]


def rust(_):
    """From the source of the modules that lib.rs exports, as a whole or in part."""
    source = CLIENTS / "rust" / "src"
    modules = set(re.findall(r"^pub (?:mod|use) (\w+)", (source / "lib.rs").read_text(), re.M))
    modules = (modules | {"lib", "callbacks", "event", "offsets"}) - {"machine"}
    for file in sorted(file for file in source.glob("*.rs") if file.stem in modules):
        text = re.sub(r"//.*|#\[.*\]", "", file.read_text())
        for hidden in re.findall(r"^(?:pub\(\w+\) )?(?:struct|enum) (\w+)", text, re.M):
            start = rf"^(?:pub\(\w+\) )?(?:struct|impl\S*) {hidden}\b[^;\n]*\n"
            text = re.sub(start + r".*?^}", "", text, flags=re.M | re.S)
        item = r"^pub (?:enum|trait) .*?^}|^pub use [^;]*|^ +pub \w+: [^\n]*|^ *pub [^{;]*"
        for found in re.findall(item, text, re.M | re.S):
            yield f"{file.stem}: {' '.join(found.split())}"


@pytest.mark.parametrize(
    "extract",
    [
        pytest.param(f, marks=pytest.mark.packages(f.__name__))
        for f in (python, node, go, java, rust)
    ],
)
@pytest.mark.quick
def test_public_names_are_as_listed(installed, extract):
    found, file = list(extract(installed(extract.__name__))), LISTS / f"{extract.__name__}.txt"
    if os.environ.get("BLESS"):
        file.write_text("\n".join(found) + "\n")
    assert found == file.read_text().splitlines()
