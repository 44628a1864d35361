"""Runs docs/operations/kubernetes.md on the control plane of `cargo xtask soak kubernetes`.

This file stands in for the kubelet. It runs each pod in bubblewrap, with the pod's user, arguments,
variables, volumes and readiness probe, and a read-only root without a shell. The pods share one
network, so pod N listens on 127.0.0.N.
"""

import base64
import json
import os
import re
import shlex
import shutil
import signal
import ssl
import subprocess
import tempfile
import urllib.request
from pathlib import Path
from typing import Any

from cluster import BATON, ROOT, wait_until

PAGE = (ROOT / "docs" / "operations" / "kubernetes.md").read_text()
# As with the real `kubectl exec`, standard input is a pipe that is empty without -i.
PRELUDE = """set -euo pipefail
kubectl() {
    if [ "$1 $2" = "exec -i" ]; then cat | sh "$3.sh" "${@:5}"
    elif [ "$1" = exec ]; then true | sh "$2.sh" "${@:4}"
    else command kubectl "$@"; fi
}
"""


def mount(volume: dict[str, Any], pod: str, objects: dict[tuple[str, str], Any]) -> Path:
    """Creates or updates the directory of a volume."""
    folder, files = Path(f"{pod}-{volume['name']}"), {}
    if source := volume.get("persistentVolumeClaim"):
        folder = Path(objects["PersistentVolumeClaim", source["claimName"]]["metadata"]["uid"])
    elif source := volume.get("configMap"):
        files = {n: t.encode() for n, t in objects["ConfigMap", source["name"]]["data"].items()}
    elif (source := volume.get("secret")) and not source.get("optional"):
        data = objects["Secret", source["secretName"]]["data"]
        files = {name: base64.b64decode(text) for name, text in data.items()}
    folder.mkdir(exist_ok=True)
    for name, content in files.items():
        Path("next").write_bytes(content)
        Path("next").replace(folder / name)
    return folder


def start(pod: dict[str, Any], volumes: dict[str, Path]) -> "subprocess.Popen[bytes]":
    """Writes NAME.sh, which runs a command in the pod, and starts the container with it."""
    name, [container] = pod["metadata"]["name"], pod["spec"]["containers"]

    def expand(text: str) -> str:
        return text.replace("$(POD_NAME)", name).replace("0.0.0.0", f"127.0.0.{name[-1]}")

    user = pod["spec"]["securityContext"]["runAsUser"]
    words = f"""bwrap --die-with-parent --unshare-user --uid {user} --unshare-pid --clearenv
        --setenv PATH /usr/bin --proc /proc --dev /dev --ro-bind /lib /lib
        --ro-bind-try /lib64 /lib64 --ro-bind hosts /etc/hosts
        --ro-bind bin/baton /usr/bin/baton""".split()
    for variable in container.get("env", []):
        words += ["--setenv", variable["name"], expand(variable.get("value", name))]
    for m in container["volumeMounts"]:
        option = "--ro-bind" if m.get("readOnly") else "--bind"
        words += [option, str(volumes[m["name"]]), m["mountPath"]]
    Path(f"{name}.sh").write_text(f'exec {shlex.join(words)} --remount-ro / "$@"')
    with Path(f"{name}.log").open("ab") as log:
        command = ["sh", f"{name}.sh", "baton", *map(expand, container["args"])]
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def is_ready(pod: dict[str, Any]) -> bool:
    probe = pod["spec"]["containers"][0].get("readinessProbe", {}).get("httpGet")
    if not probe:
        return True
    url = f"{probe['scheme']}://127.0.0.{pod['metadata']['name'][-1]}:7600{probe['path']}"
    try:
        # The kubelet does not verify certificates either.
        with urllib.request.urlopen(url, timeout=2, context=ssl._create_unverified_context()):
            return True
    except OSError:
        return False


class Kubelet:
    def __init__(self) -> None:
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def reconcile(self) -> None:
        listed = subprocess.check_output(
            ["kubectl", "get", "pod,pvc,cm,secret", "-npods", "-ojson"]
        )
        objects = {(o["kind"], o["metadata"]["name"]): o for o in json.loads(listed)["items"]}
        pods = {o["metadata"]["uid"]: o for o in objects.values() if o["kind"] == "Pod"}
        if deleted := self.running.keys() - pods.keys():
            for uid in deleted:
                self.running[uid].kill()
                self.running.pop(uid).wait()
            return
        for uid, pod in pods.items():
            name = pod["metadata"]["name"]
            volumes = {v["name"]: mount(v, uid, objects) for v in pod["spec"]["volumes"]}
            if uid not in self.running:
                self.running[uid] = start(pod, volumes)
                continue
            assert self.running[uid].poll() is None, Path(f"{name}.log").read_text()
            if pod["status"]["phase"] != "Running" and is_ready(pod):
                status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
                patch = ["--subresource=status", "--patch", json.dumps({"status": status})]
                subprocess.run(["kubectl", "patch", "pod", name, *patch], check=True)

    def run(self, script: str) -> None:
        """Tends the pods until a script has succeeded."""
        print(script, flush=True)
        shell = subprocess.Popen(["bash", "-c", PRELUDE + script], start_new_session=True)

        def has_exited() -> bool:
            self.reconcile()
            return shell.poll() is not None

        try:
            wait_until(script, has_exited)
        finally:
            if shell.poll() is None:
                os.killpg(shell.pid, signal.SIGKILL)
        assert shell.returncode == 0, script


def main() -> None:
    folder = tempfile.mkdtemp(prefix="baton-pods-")
    print(f"the logs are in {folder}")
    os.chdir(folder)
    Path("deploy").symlink_to(ROOT / "deploy")
    Path("bin").mkdir()
    shutil.copy(BATON, "bin/baton")
    os.environ["PATH"] = f"{folder}/bin:{os.environ['PATH']}"
    Path("hosts").write_text("".join(f"127.0.0.{n} baton-{n}.baton-nodes\n" for n in (1, 2, 3)))
    blocks = re.findall(r"```sh\n(.*?)```", PAGE.replace("NAMESPACE", "pods"), re.S)
    install, protect, add_token, back_up, stop, salvage, *restore = blocks
    keys = "kubectl exec -i baton-1 -- baton keys"
    listed = f"{keys} list billing --token-file /dev/stdin < billing.token"
    steps = [
        "kubectl create namespace pods; kubectl config set-context --current --namespace pods",
        install,
        f"until {keys} add billing acme < /dev/null; do sleep 1; done",
        back_up,
        stop,
        *restore,
        protect,
        f"! {keys} list billing < /dev/null",
        add_token,
        f"until {listed} | grep acme; do sleep 1; done; rm FILE",
        stop,
        salvage,
        *restore,
        f"{listed} | grep acme",
        stop,
    ]
    kubelet = Kubelet()
    for step in steps:
        kubelet.run(step)
    kubelet.reconcile()
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
