"""A temporary namespace in a Kubernetes cluster, and a shell that uses it."""

import json
import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from uuid import uuid4

from cluster import PATIENCE, ROOT, clean_environment


def read_kubeconfig(path: Path) -> Any:
    """Refuses a file that leaves any doubt about which cluster is meant."""
    view = ["kubectl", f"--kubeconfig={path.absolute()}", "config", "view", "--flatten", "-ojson"]
    config = json.loads(subprocess.check_output(view))
    contexts = config["contexts"] or []
    servers = {c["name"]: c["cluster"]["server"] for c in config["clusters"] or []}
    if len(contexts) != 1 or not servers.get(contexts[0]["context"]["cluster"]):
        raise SystemExit(f"{path} must have exactly one context, and its server's address")
    return config | {"current-context": contexts[0]["name"]}


class Namespace:
    """Commands run in a directory with a copy of deploy/, and find `baton` in `programs`."""

    def __init__(self, config: Any, programs: Path) -> None:
        self.name = f"baton-soak-{uuid4().hex[:8]}"
        self.folder = programs / self.name
        shutil.copytree(ROOT / "deploy", self.folder / "deploy")
        config["contexts"][0]["context"]["namespace"] = self.name
        (self.folder / "kubeconfig").write_text(json.dumps(config))
        self.environment = clean_environment() | {
            "KUBECONFIG": str(self.folder / "kubeconfig"),
            "PATH": f"{programs}:{os.environ['PATH']}",
        }

    def __enter__(self) -> Namespace:
        self.run("kubectl create namespace NAMESPACE")
        self.run("kubectl label namespace NAMESPACE pod-security.kubernetes.io/enforce=restricted")
        return self

    def __exit__(self, error: object, *_: object) -> None:
        if error:
            logs = "kubectl logs -l app.kubernetes.io/name --prefix --tail 20 --ignore-errors"
            self.succeeds(f"kubectl get pods -o wide >&2; {logs} >&2")
        self.run("kubectl delete namespace NAMESPACE --wait=false")

    @contextmanager
    def running(self, script: str) -> Iterator[subprocess.Popen[str]]:
        with subprocess.Popen(
            ["bash", "-euo", "pipefail", "-c", script.replace("NAMESPACE", self.name)],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        ) as shell:
            try:
                yield shell
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(shell.pid, signal.SIGKILL)

    def run(self, script: str) -> str:
        """Returns the output of a script that must succeed."""
        with self.running(script) as shell:
            output, _ = shell.communicate(timeout=PATIENCE)
        assert shell.returncode == 0, f"this script failed:\n{script}\n{output}"
        return output

    def succeeds(self, script: str) -> bool:
        with self.running(script) as shell:
            shell.communicate(timeout=PATIENCE)
        return shell.returncode == 0

    def get(self, objects: str, path: str) -> str:
        return self.run(f"kubectl get {objects} -o 'jsonpath={path}'")

    def edit(self, manifest: str, pattern: str, replacement: str) -> None:
        file = self.folder / manifest
        text, count = re.subn(pattern, replacement, file.read_text())
        assert count, f"{manifest} does not contain {pattern}"
        file.write_text(text)

    @contextmanager
    def undoing_edits(self, manifest: str) -> Iterator[None]:
        text = (self.folder / manifest).read_text()
        yield
        (self.folder / manifest).write_text(text)
