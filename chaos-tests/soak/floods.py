"""Pauses the nodes, or floods them, beside quiet groups that must not notice. Needs root.

`cargo xtask soak floods` runs all cases, `python floods.py CASE ...` some. BATON names a release
build. No quiet commit may fail, no lease may be lost, and Kubernetes' probes must succeed.
"""

import json
import math
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any

from cluster import (
    Cluster,
    accepts,
    clean_environment,
    program,
    reserve_port,
    run_cases,
    send,
    wait_until,
)
from cpu_limit import cpu_limit
from floods_client import NUMBER, Flood
from floods_kafka import commit_asynchronously
from overload import new_cluster

GROUPS, MEMBERS = 8, 6
CORES = 0.5
SECONDS = 20
PROBE_SECONDS = 2
NGINX = """daemon off; master_process off; pid pid; events {{ worker_connections 4096; }}
http {{
  access_log off; client_body_temp_path body; proxy_temp_path proxy;
  fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
  upstream baton {{ {servers} keepalive 256; }}
  server {{ listen {address}; location / {{
    proxy_pass http://baton; proxy_http_version 1.1; proxy_set_header Connection "";
  }} }}
}}"""


class Trial:
    """A cluster with quiet workers, which reach it at `addresses`."""

    def __init__(self, cluster: Cluster, addresses: list[str]) -> None:
        self.cluster, self.addresses = cluster, addresses
        groups = [f"quiet-{number}" for number in range(GROUPS)]
        for group in groups:
            self.call("PUT", f"/v1/groups/{group}/keys", {"keys": list(map(str, range(MEMBERS)))})
        self.start("floods_quiet", *groups * MEMBERS)
        wait_until("all workers have a key", lambda: all(map(self.is_shared, groups)))

    def start(self, name: str, *arguments: str) -> subprocess.Popen[bytes]:
        variables = self.cluster.variables | {"BATON_SERVERS": ",".join(self.addresses)}
        command = [sys.executable, "-u", str(Path(__file__).with_name(f"{name}.py")), *arguments]
        with (self.cluster.folder / name).open("w") as output:
            process = subprocess.Popen(command, env=clean_environment() | variables, stdout=output)
        self.cluster.programs.append(process)
        return process

    def lines(self, name: str) -> list[list[str]]:
        return [line.split() for line in (self.cluster.folder / name).read_text().splitlines()]

    def call(self, method: str, path: str, body: object = None) -> dict[str, Any]:
        variables = self.cluster.variables
        url = self.cluster.servers.split(",")[0]
        url = (url if "://" in url else f"http://{url}") + path
        ca = variables.get("BATON_CA")
        status, text = send(url, method, body, 30, ca, variables["BATON_TOKEN"])
        assert status in (200, 201), f"{method} {path}: {text}"
        return dict(json.loads(text))

    def is_shared(self, group: str) -> bool:
        keys = self.call("GET", f"/v1/groups/{group}/keys")["items"]
        return len({key["member_id"] for key in keys} - {None}) == MEMBERS

    def join(self, group: str, subscription: dict[str, object]) -> dict[str, Any]:
        """A member with a long session. Returns its incarnation with its last response."""
        self.call("PATCH", f"/v1/groups/{group}/config", {"consumer.session.timeout.ms": 600_000})
        path, own = f"/v1/groups/{group}/members/m/heartbeat", {"incarnation": "1" * 32}
        response = self.call("POST", path, own | {"member_epoch": 0} | subscription)
        while not response["assignment"]:
            response = self.call("POST", path, own | position(response) | {"wait_ms": 1_000})
        return own | response

    @contextmanager
    def checked(self) -> Iterator[None]:
        """The quiet workers must not notice what happens in the block."""
        time.sleep(2)
        began, starts = time.time(), self.lines("floods_quiet").count(["start"])
        yield
        # The last commit may take this long to fail.
        time.sleep(5)
        lines = self.lines("floods_quiet")
        times = sorted(float(line[2]) for line in lines if line[2:] and float(line[1]) >= began)
        slow, failed = sum(took > 1 for took in times), times.count(math.inf)
        print(f"{len(times)} quiet commits: {slow} took over 1 s, and {failed} of those failed")
        assert not failed and slow <= len(times) / 20, "quiet workers have paid"
        assert len(times) > GROUPS * MEMBERS * SECONDS * 0.95, "quiet workers have stalled"
        assert lines.count(["start"]) == starts, "a quiet worker has lost its lease"

    def probe(self) -> None:
        for node in self.cluster.nodes:
            for path in ("/healthz", "/readyz"):
                url = f"http://{node.options.get('probes', node.http)}{path}"
                status, text = send(url, "GET", None, PROBE_SECONDS, None)
                assert status == 200, f"{path} of node {node.number} has failed: {text}"

    def flood(self, floods: list[Flood]) -> None:
        file = self.cluster.folder / "floods.json"
        file.write_text(json.dumps(list(map(asdict, floods))))
        with self.checked():
            client, end = self.start("floods_client", str(file)), time.time() + SECONDS
            while time.time() < end:
                time.sleep(1)
                self.probe()
            client.kill()
            statuses = Counter(line[0] for line in self.lines("floods_client"))
            print(f"the flood's responses: {dict(statuses)}")
            assert statuses.keys() - {"503"}, "the flood has got nothing through"


def position(response: dict[str, Any]) -> dict[str, Any]:
    return {name: response[name] for name in ("member_epoch", "assignment_revision")}


def large_commits(trial: Trial) -> list[Flood]:
    trial.call("PUT", "/v1/topics/large", {"partitions": 5_000})
    floods = []
    for number in range(8):
        member = trial.join(f"large-{number}", {"subscribed_topics": ["large"]})
        offsets = [
            {"topic": "large", "partition": p["partition"], "token": p["token"], "offset": 1}
            for p in member["assignment"][0]["partitions"]
        ]
        sender = {"member_id": "m", "incarnation": member["incarnation"], "commit_seq": NUMBER}
        address, path = trial.addresses[number % 3], f"/v1/groups/large-{number}/offsets"
        floods.append(Flood(address, "PUT", path, [sender | {"offsets": offsets}], 4))
    return floods


def heartbeats(trial: Trial, member_id: str = "m") -> list[Flood]:
    trial.call("PUT", "/v1/groups/buggy/keys", {"keys": ["a"]})
    member = trial.join("buggy", {"keys": True})
    body = position(member) | {"incarnation": member["incarnation"]}
    path = f"/v1/groups/buggy/members/{member_id}/heartbeat"
    return [Flood(trial.addresses[0], "POST", path, [body], 500)]


def key_lists(clients: int, prefixes: str, trial: Trial) -> list[Flood]:
    lists: list[object] = [{"keys": [f"{p}{n}" for n in range(100_000)]} for p in prefixes]
    return [Flood(trial.addresses[0], "PUT", "/v1/groups/lists/keys?force=true", lists, clients)]


def reads(flood: Flood, trial: Trial) -> list[Flood]:
    return [replace(flood, address=trial.addresses[0])]


def pause_nodes(trial: Trial) -> None:
    processes = [node.process for node in trial.cluster.nodes if node.process]
    with trial.checked():
        for _ in range(2 * SECONDS):
            for which, seconds in ((signal.SIGSTOP, 0.2), (signal.SIGCONT, 0.3)):
                for process in processes:
                    process.send_signal(which)
                time.sleep(seconds)
            trial.probe()
    logs = (node.log.read_text() for node in trial.cluster.nodes)
    assert not any("shedding load" in log for log in logs), "a paused node has refused work"


def start_nginx(cluster: Cluster) -> str:
    port, file = reserve_port(), cluster.folder / "nginx.conf"
    servers = "".join(f"server {node.http};" for node in cluster.nodes)
    file.write_text(NGINX.format(servers=servers, address=f"127.0.0.1:{port}"))
    options = ["-e", "stderr", "-p", str(cluster.folder), "-c", str(file)]
    cluster.start_program(program("nginx"), *options)
    wait_until("nginx listens", lambda: accepts(port))
    return f"127.0.0.1:{port}"


def run(disturb: Callable[[Trial], None], folder: Path, has_proxy: bool = False) -> None:
    cluster = new_cluster(folder, not has_proxy, None)
    cluster.run("baton token create ann --role admin --file principals > token")
    cluster.variables["BATON_TOKEN"] = (folder / "token").read_text().strip()
    for node in cluster.nodes:
        node.options["principals"] = str(folder / "principals")
        if not has_proxy:
            node.options["probes"] = f"127.0.0.1:{reserve_port()}"
    with ExitStack() as stack:
        for node in cluster.nodes:
            stack.enter_context(cpu_limit(node)).set(CORES)
        cluster.start()
        addresses = [start_nginx(cluster)] if has_proxy else [node.http for node in cluster.nodes]
        disturb(Trial(cluster, addresses))


def flooding(floods: Callable[[Trial], list[Flood]]) -> Callable[[Trial], None]:
    return lambda trial: trial.flood(floods(trial))


FLOODS: dict[str, Callable[[Trial], list[Flood]]] = {
    "large-commits": large_commits,
    "heartbeats": heartbeats,
    "strangers": partial(heartbeats, member_id=NUMBER),
    "probes": partial(reads, Flood("", "GET", "/readyz", connections=500)),
    "wrong-token": partial(reads, Flood("", "GET", "/v1/groups", connections=500, token="wrong")),
    "connections": partial(reads, Flood("", "GET", "/v1/topics", connections=100, reconnects=True)),
    "same-list": partial(key_lists, 4, "a"),
    "two-lists": partial(key_lists, 1, "ab"),
}
CASES: dict[str, Callable[[Path], None]] = {
    "pauses": partial(run, pause_nodes),
    **{name: partial(run, flooding(floods)) for name, floods in FLOODS.items()},
    "nginx": partial(run, flooding(heartbeats), has_proxy=True),
    "kafka-commits": commit_asynchronously,
}

if __name__ == "__main__":
    run_cases(CASES)
