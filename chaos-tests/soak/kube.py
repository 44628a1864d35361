"""Runs the commands of docs/operations/kubernetes.md on a real cluster while workers run.

No key may ever have two owners, and each step has a limit for stalls. xtask/src/kubernetes.rs shows
how to run this with kind.
"""

import argparse
import json
import math
import re
import shlex
import subprocess
import tempfile
import textwrap
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster import ROOT, wait_until
from kube_images import build_image, prepare_server
from kube_journal import Journal, SecondOwner, Stall
from kube_namespace import Namespace, read_kubeconfig

NODES, WORKERS = "deploy/kubernetes.yaml", "deploy/kubernetes-workers.yaml"
WORKER_IMAGE = "baton-soak-worker:1"
WORKER_PODS = "pods -l app.kubernetes.io/name=billing"
KEYS = ["acme", "globex", "initech"]
UIDS = "{.items[*].metadata.uid}"
# The longest stalls in seconds. After an outage that the manual announces, work only has to resume.
UNDISTURBED, HAND_OVER, OUTAGE = 2.0, 5.0, math.inf


def read(path: str, commit: str | None = None) -> str:
    """A file of the checkout, or of an earlier commit."""
    if commit is None:
        return (ROOT / path).read_text()
    return subprocess.check_output(["git", "show", f"{commit}:{path}"], cwd=ROOT, text=True)


def blocks(heading: str, page: str = "kubernetes.md", commit: str | None = None) -> list[str]:
    text = read(f"docs/operations/{page}", commit)
    section = text.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"```\w+\n(.*?)```", section, re.S)


CREATE_TLS, _ = blocks("Install")
[CHANGE] = blocks("Change settings or upgrade")
[ADD_TOKEN] = blocks("Add or revoke an API token")
[REQUIRE_TLS] = blocks("Require TLS and API tokens")
FOURTH_ENTRY, ADD_NODE, REMOVE_NODE = blocks("Add or remove a node")
[BACK_UP] = blocks("Back up")
STOP, SALVAGE, *RESTORE = blocks("Restore")
NEW_ENTRY, REPLACE_NODE = blocks("A volume is lost on Kubernetes", "runbook.md")


def baton(command: str, name: str = "alice") -> str:
    return f"kubectl exec -i baton-1 -- baton {command} --token-file /dev/stdin < {name}.token"


def write_nodes(ns: Namespace, manifest: str) -> None:
    """Makes the manual's edit for a trial if a fourth node would have no machine."""
    (ns.folder / NODES).write_text(manifest)
    machines = json.loads(ns.run("kubectl get nodes -o json"))["items"]
    if sum(not machine["spec"].get("taints") for machine in machines) < 4:
        ns.edit(NODES, r" {6}affinity:\n( {8}.*\n)+", "")


def start_witness(ns: Namespace, name: str, *args: str, **variables: str) -> None:
    """Starts a pod like the workers', which runs witness.c without `baton run`."""
    deployment = json.loads(ns.run(f"kubectl create --dry-run=client -o json -f {WORKERS}"))
    spec = deployment["spec"]["template"]["spec"]
    env = [{"name": variable, "value": value} for variable, value in variables.items()]
    spec["containers"][0].update(command=["witness"], args=args, env=env, startupProbe=None)
    del spec["volumes"], spec["containers"][0]["volumeMounts"]
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    ns.run(f"kubectl create -f - <<< {shlex.quote(json.dumps(pod))}")
    ns.run(f"kubectl wait --for=condition=Ready pod/{name} --timeout=3m")


def write_workers(ns: Namespace, manifest: str) -> None:
    (ns.folder / WORKERS).write_text(manifest)
    ns.edit(WORKERS, "image: .*", f"image: {WORKER_IMAGE}")
    if not ns.succeeds("kubectl get pod journal 2>&1"):
        start_witness(ns, "journal")
    ns.edit(WORKERS, "args: .*", f"args: [witness, {ns.get('pod journal', '{.status.podIP}')}]")


@contextmanager
def install(ns: Namespace, commit: str | None = None) -> Iterator[Journal]:
    """Uses the manifests and the manual of `commit`."""
    write_nodes(ns, read(NODES, commit))
    ns.run("".join(blocks("Install", commit=commit)))
    write_workers(ns, read(WORKERS, commit))
    with (ns.folder / "journal").open("w+") as file, ns.running("kubectl logs -f journal >journal"):
        journal = Journal(file, KEYS)
        with step("install, and run workers", journal, HAND_OVER):
            ns.run(blocks("Run workers", commit=commit)[-1])
        yield journal


@contextmanager
def step(name: str, journal: Journal, limit: float) -> Iterator[None]:
    print(f"--- {name}", flush=True)
    began = time.monotonic()
    yield
    stall, took = journal.check(limit), time.monotonic() - began
    print(f"ok after {took:.0f} s: one owner per key, longest stall {stall:.1f} s", flush=True)


def release_with_a_wrong_address(ns: Namespace) -> None:
    working = set(ns.get(WORKER_PODS, UIDS).split())
    ns.run("kubectl set env deployment billing BATON_SERVERS=https://127.0.0.1:1")
    assert not ns.succeeds("kubectl rollout status deployment billing --timeout=20s 2>&1")
    assert working < set(ns.get(WORKER_PODS, UIDS).split()), "a working pod was replaced"
    ns.run("kubectl rollout undo deployment billing; kubectl rollout status deployment billing")


def stop_a_worker_without_a_signal_handler(ns: Namespace) -> None:
    start_witness(ns, "starting")
    ns.run("kubectl delete pod starting --grace-period=120 --timeout=60s")


def roll_out_and_scale_workers(ns: Namespace) -> None:
    for change in ["rollout restart", "scale --replicas=1", "scale --replicas=3"]:
        ns.run(f"kubectl {change} deployment billing; kubectl rollout status deployment billing")


def change_a_setting_after_a_typo(ns: Namespace) -> None:
    others = ns.get("pod baton-2 baton-3", UIDS)
    ns.edit(NODES, r"( +)node-id = .*", r'\g<0>\n\1cluster-nmae = "renamed"')
    with ns.running(f"exec > rollout.log\n{CHANGE}") as rollout:
        said = "grep -s 'baton-1 keeps exiting' rollout.log"
        wait_until("rollout.sh names the pod", lambda: ns.succeeds(said))
        restarts = "{.status.containerStatuses[0].restartCount}"
        wait_until("more crashes", lambda: int(ns.get("pod baton-1", restarts)) >= 2)
        assert rollout.poll() is None, "rollout.sh did not wait"
    assert ns.get("pod baton-2 baton-3", UIDS) == others, "a second node was restarted"
    ns.edit(NODES, "nmae", "name")
    ns.run(CHANGE)
    assert "renamed" in ns.run(baton("cluster"))


def replace_a_node(ns: Namespace) -> None:
    entry = textwrap.indent(NEW_ENTRY, "    ")
    # The restore that follows needs the original entry.
    with ns.undoing_edits(NODES):
        ns.edit(NODES, r"baton-3.toml: \|\n( {4}.*\n)+", f"baton-3.toml: |\n{entry}")
        assert "node 4 has replaced node 3" in ns.run(REPLACE_NODE)
    ns.run("deploy/rollout.sh")


def restore_a_backup(ns: Namespace) -> None:
    for script in [BACK_UP, baton("keys add later lost"), STOP, *RESTORE]:
        ns.run(script)
    wait_until("the restore", lambda: ns.succeeds(baton("health")))
    assert "later" not in ns.run(baton("group list"))


def refuse_strangers(ns: Namespace) -> None:
    def refusal(script: str) -> str:
        return ns.run(f"! {script} 2>&1")

    assert "neither a token" in refusal("kubectl exec baton-1 -- baton keys list billing")
    plain = "kubectl exec journal -- baton keys list billing --servers http://baton:7600"
    assert "https://" in refusal(plain)
    assert "limited to groups" in refusal(baton("keys list payroll", "billing"))
    for domain in ["", ".NAMESPACE", ".NAMESPACE.svc", ".NAMESPACE.svc.cluster.local"]:
        ns.run(baton(f"keys list billing --servers https://baton{domain}:7600", "billing"))


def add_and_revoke_a_token(ns: Namespace) -> None:
    request = baton("cluster 2>&1", "guest")
    create, update = ADD_TOKEN.split("\n", 1)
    began = time.monotonic()
    ns.run(f"{create}\n{update}")
    wait_until("the token is accepted", lambda: ns.succeeds(request))
    ns.run(f"sed -i '/^guest /d' principals\n{update}")
    wait_until("the token is rejected", lambda: not ns.succeeds(request))
    assert time.monotonic() - began < 50, "the Secret waited for the kubelet's periodic sync"


def add_and_remove_a_node(ns: Namespace) -> None:
    health = baton("health")
    with ns.undoing_edits(NODES):
        ns.edit(NODES, "replicas: 3", "replicas: 4")
        ns.edit(NODES, "\ndata:\n", f"\ndata:\n{FOURTH_ENTRY}")
        ns.run(ADD_NODE)
    wait_until("four nodes", lambda: ns.succeeds(f"{health} | grep '4 of 4'"))
    ns.run(REMOVE_NODE)
    wait_until("three nodes", lambda: ns.succeeds(f"{health} | grep '3 of 3'"))


def restore_a_surviving_volume(ns: Namespace) -> None:
    for script in ["rm FILE", baton("keys add later kept"), STOP, SALVAGE, *RESTORE]:
        ns.run(script)
    listed = baton("keys list later")
    wait_until("the newest key", lambda: ns.succeeds(f"{listed} | grep kept"))


def expose_kafka_only_with_a_login(ns: Namespace) -> None:
    """Creates no load balancer, and restarts only one pod."""
    outside = "kubectl apply --dry-run=server -o json -f deploy/kubernetes-kafka-outside.yaml"
    selector = json.loads(ns.run(outside))["spec"]["selector"]
    assert selector.items() <= json.loads(ns.get("pod baton-1", "{.metadata.labels}")).items()
    ns.run(
        """baton certificate node '*.kafka.example.com' kafka.example.com
        kubectl create secret tls baton-kafka --cert any.kafka.*.pem --key any.kafka.*.key
        kubectl apply -f deploy/kubernetes-kafka.yaml
        kubectl delete pod baton-3"""
    )
    said = "kubectl logs baton-3 2>&1 | grep /etc/baton-upstream/user"
    wait_until("the node refuses to start without Baton's account", lambda: ns.succeeds(said))
    ns.run("kubectl delete -f deploy/kubernetes-kafka.yaml; kubectl delete pod baton-3")
    ns.run("deploy/rollout.sh")


PROCEDURES: list[tuple[Callable[[Namespace], None], float]] = [
    (refuse_strangers, UNDISTURBED),
    (release_with_a_wrong_address, UNDISTURBED),
    (stop_a_worker_without_a_signal_handler, UNDISTURBED),
    (roll_out_and_scale_workers, HAND_OVER),
    (change_a_setting_after_a_typo, UNDISTURBED),
    (replace_a_node, UNDISTURBED),
    (restore_a_backup, OUTAGE),
    (add_and_revoke_a_token, UNDISTURBED),
    (add_and_remove_a_node, UNDISTURBED),
    (restore_a_surviving_volume, OUTAGE),
    (expose_kafka_only_with_a_login, UNDISTURBED),
]


def image_of(manifest: str) -> str:
    return str(re.findall(r"image: (\S+)", manifest)[0])


def change_version(ns: Namespace, manifest: str, binary: str) -> None:
    """Takes only the image from the manifest."""
    volumes, version = ns.get("pvc", UIDS), ns.run(f"{binary} --version")
    ns.edit(NODES, "image: .*", f"image: {image_of(manifest)}")
    ns.run(CHANGE)
    assert ns.get("pvc", UIDS) == volumes, "the volumes were replaced"
    for number in (1, 2, 3):
        assert ns.run(f"kubectl exec baton-{number} -- baton --version") == version


def apply_the_new_manifest_too_early(ns: Namespace) -> None:
    others = ns.get("pod baton-2 baton-3", UIDS)
    with ns.undoing_edits(NODES):
        write_nodes(ns, read(NODES))
        with ns.running(f"exec > rollout.log\n{CHANGE}"):
            said = "grep -s 'baton-1 is in ContainerCreating' rollout.log"
            wait_until("rollout.sh names the pod", lambda: ns.succeeds(said))
    assert ns.get("pod baton-2 baton-3", UIDS) == others, "a second node was restarted"
    ns.run(CHANGE)


def require_tls_and_tokens(ns: Namespace) -> None:
    write_nodes(ns, read(NODES))
    write_workers(ns, read(WORKERS))
    ns.run(CREATE_TLS + REQUIRE_TLS)
    assert "BATON_INSECURE" not in ns.get("pod baton-1", "{.spec}")
    refuse_strangers(ns)


def expect(fault: type[AssertionError], journal: Journal, limit: float) -> None:
    try:
        wait_until(f"the checker finds a {fault.__name__}", lambda: journal.read(limit))
    except fault as found:
        print(f"ok, found: {found}", flush=True)


def provoke_faults(ns: Namespace, journal: Journal) -> None:
    print("--- the checker finds a bad release without the probe, and a second owner", flush=True)
    ns.edit(WORKERS, r" {10}startupProbe:\n( {12}.*\n)+", "")
    ns.edit(WORKERS, "baton:7600", "127.0.0.1:1")
    ns.run(f"kubectl apply -f {WORKERS}; kubectl rollout status deployment billing")
    expect(Stall, journal, HAND_OVER)
    address, stale = ns.get("pod journal", "{.status.podIP}"), journal.owners["acme"][0] - 1
    start_witness(ns, "zombie", address, BATON_KEY="acme", BATON_FENCING_TOKEN=str(stale))
    expect(SecondOwner, journal, OUTAGE)


def load_images(command: str, servers: list[tuple[Path, str, str]], folder: Path) -> None:
    images = [
        prepare_server(source, image_of(manifest), folder / binary)
        for source, manifest, binary in servers
    ]
    programs = {name: folder / name for name in ("baton", "witness")}
    subprocess.run(
        ["cc", "-o", programs["witness"], Path(__file__).with_name("witness.c")], check=True
    )
    for image in [*images, build_image(WORKER_IMAGE, programs, folder)]:
        subprocess.run([*shlex.split(command), image], check=True)


def main(folder: Path) -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kubeconfig", type=Path, required=True, help="a file with one context")
    parser.add_argument("--load", required=True, help="the command that loads an image archive")
    parser.add_argument("--image", type=Path, required=True, help="an image (.tar), or a binary")
    parser.add_argument("--old-image", type=Path, required=True, help="the same for --old-commit")
    parser.add_argument("--old-commit", required=True, help="the release to upgrade from")
    parser.add_argument("--only", choices=["procedures", "upgrade"])
    args = parser.parse_args()
    config = read_kubeconfig(args.kubeconfig)
    new, old = read(NODES), read(NODES, args.old_commit)
    load_images(args.load, [(args.image, new, "baton"), (args.old_image, old, "baton-old")], folder)
    if args.only != "upgrade":
        with Namespace(config, folder) as ns, install(ns) as journal:
            for procedure, limit in PROCEDURES:
                with step(procedure.__name__.replace("_", " "), journal, limit):
                    procedure(ns)
    if args.only != "procedures":
        with Namespace(config, folder) as ns, install(ns, args.old_commit) as journal:
            with step("apply the new manifest too early, and undo that", journal, UNDISTURBED):
                apply_the_new_manifest_too_early(ns)
            with step(f"upgrade from {args.old_commit}, and roll back", journal, UNDISTURBED):
                change_version(ns, new, "baton")
                change_version(ns, old, "baton-old")
            with step("upgrade, and switch to the new format", journal, UNDISTURBED):
                change_version(ns, new, "baton")
                ns.run("kubectl exec baton-1 -- baton upgrade finish")
            with step("require TLS and API tokens", journal, OUTAGE):
                require_tls_and_tokens(ns)
            provoke_faults(ns, journal)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="baton-kube-") as scratch:
        main(Path(scratch))
