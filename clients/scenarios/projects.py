"""Users' projects in `senders/`, with each language's usual HTTP clients.

Where the package manager can, it installs the library from Git, and so from the last commit.
"""

import os
import shutil
import sys
from pathlib import Path

from libraries import JAVA, Installation, Unavailable, install_java, install_node, maven, run
from testkit import ROOT, baton_path

SOURCES = Path(__file__).parent / "senders"


def last_commit() -> str:
    if not (ROOT / ".git").exists():
        raise Unavailable("installing from Git is not tested: it needs the repository")
    return run("git", "rev-parse", "HEAD", cwd=ROOT).strip()


def python(folder: Path) -> Installation:
    url = f"git+{ROOT.as_uri()}@{last_commit()}#subdirectory=clients/python"
    pip = [sys.executable, "-m", "pip", "install", "--target", folder]
    run(*pip, url, "requests", "httpx", "aiohttp")
    return Installation(folder, [sys.executable, "-u", shutil.copy(SOURCES / "send.py", folder)])


def node(folder: Path) -> Installation:
    install_node(folder)
    run("npm", "install", "--no-audit", "--no-fund", "axios@1", "got@16", cwd=folder)
    return Installation(folder, ["node", shutil.copy(SOURCES / "send.mjs", folder)])


def go(folder: Path) -> Installation:
    if shutil.which("go") is None:
        raise Unavailable("Go is not tested: it needs the command go")
    shutil.copytree(SOURCES / "go", project := folder / "project")
    config = folder / "gitconfig"
    urls = "".join(f"insteadOf = https://git.test/baton{end}\n" for end in ("", ".git"))
    config.write_text(f'[url "{ROOT.as_uri()}"]\n{urls}')
    settings = {"GIT_CONFIG_GLOBAL": str(config), "GIT_ALLOW_PROTOCOL": "https:file"}
    for arguments in (
        ["mod", "init", "example"],
        ["mod", "edit", "-require=gorm.io/gorm@v1.31.2", "-require=gorm.io/driver/postgres@v1.6.3"],
        ["mod", "edit", f"-replace=baton=git.test/baton.git/clients/go@{last_commit()}"],
        ["mod", "tidy"],
        ["build", "-buildvcs=false", "-o", folder, "./..."],
    ):
        run("go", *arguments, cwd=project, env=os.environ | settings | {"GOPRIVATE": "git.test"})
    return Installation(folder, [])


def java(folder: Path) -> Installation:
    install_java(folder)
    maven(SOURCES / "java", folder / "project", "dependency:copy-dependencies")
    path = f"{folder}/library/target/*:{folder}/project/target/dependency/*:{folder}"
    run("javac", "-Xlint:all,-classfile", "-cp", path, "-d", folder, SOURCES / "java" / "Send.java")
    return Installation(folder, [*JAVA[:-1], "-cp", path, "Send"])


def rust(folder: Path) -> Installation:
    manifest = '[workspace]\n[package]\nname = "send"\nedition = "2024"\n'
    (folder / "Cargo.toml").write_text(manifest)
    (folder / "src").mkdir()
    shutil.copy(SOURCES / "send.rs", folder / "src" / "main.rs")
    target = baton_path().parents[1] / "senders"
    for arguments in (
        ["add", "baton-client", "--git", ROOT.as_uri(), "--rev", last_commit()],
        ["add", "reqwest@0.12", "--no-default-features", "--features", "json"],
        ["add", "tokio", "--features", "macros,rt"],
        ["build", "--target-dir", target, "--config", "profile.dev.debug=false"],
    ):
        run("cargo", *arguments, cwd=folder)
    return Installation(folder, [shutil.copy(target / "debug" / "send", folder)])


PROJECTS = {f"{install.__name__}-senders": install for install in (python, node, go, java, rust)}
