"""Loads deploy/alerts.yml into a real Prometheus, with static targets and with service discovery.

Every wait is shortened. deploy/alerts.test.yml tests the real durations.
"""

import json
import re
import signal
import sys
import threading
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "runbook"))

import tenants
from cluster import ROOT, Cluster, program, reserve_port, run_cases, wait_until

RULES = (ROOT / "deploy" / "alerts.yml").read_text()
HEALTHY = 'baton_ready 1\nbaton_raft_has_quorum{raft_group="meta"} 1\n'
# The metrics of a node with every problem.
BROKEN = """baton_ready 0
baton_raft_has_quorum{raft_group="meta"} 0
baton_stalled_nodes 1
baton_node_sick{node_id="3"} 1
baton_shed_total{kind="commit"} NOW
baton_state_bytes 9
baton_state_budget_bytes 10
baton_http_connections 10
baton_http_connections_max 10
baton_clock_offset_seconds -6
baton_disk_full 1
baton_disk_free_bytes 1
baton_disk_wanted_bytes 2
baton_stopped_shards 1
baton_diverged_replicas 1
baton_quarantined_groups 1
baton_unowned_partitions 2
baton_group_unowned_partitions{group="$(a)"} 1
baton_group_failing_partitions{group="$(b)"} 1
baton_group_suspended_keys{group="$(c)",cause="crashes"} 1
baton_group_abandoned{group="$(d)"} 1
baton_problem_groups 1
baton_upstream_problems 1
baton_file_refused{file="a"} 1
baton_log_dropped_lines_total NOW
baton_certificate_expiration_timestamp_seconds{file="a"} NOW
"""


class Exporter(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("content-type", "text/plain; version=0.0.4")
        self.end_headers()
        text = HEALTHY if self.path == "/healthy" else BROKEN
        self.wfile.write(text.replace("NOW", str(time.time())).encode())

    def log_message(self, format: str, *_: object) -> None:
        pass


def target(address: str, **labels: str) -> object:
    return {"targets": [address], "labels": labels}


def start_exporter() -> str:
    server = ThreadingHTTPServer(("127.0.0.1", reserve_port()), Exporter)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"127.0.0.1:{server.server_port}"


def shortened_rules() -> str:
    rules = re.sub(r"(?m)^( +for:) \w+", r"\1 2s", RULES)
    return re.sub(r"\[\dm:5s\]\) >= 24", "[4s:1s]) >= 3", rules)


class Prometheus:
    def __init__(self, cluster: Cluster, static: list[object]) -> None:
        self.folder, self.address = cluster.folder, f"127.0.0.1:{reserve_port()}"
        (self.folder / "rules").write_text(shortened_rules())
        discovery = [{"files": ["targets.json"], "refresh_interval": "1s"}]
        job = {"job_name": "baton", "static_configs": static, "file_sd_configs": discovery}
        intervals = {"scrape_interval": "2s", "evaluation_interval": "1s"}
        config = {"global": intervals, "rule_files": ["rules"], "scrape_configs": [job]}
        (self.folder / "config").write_text(json.dumps(config))
        cluster.start_program(
            program("prometheus"),
            f"--config.file={self.folder}/config",
            f"--storage.tsdb.path={self.folder}/tsdb",
            f"--web.listen-address={self.address}",
        )

    def discover(self, targets: list[object]) -> None:
        (self.folder / "targets.json").write_text(json.dumps(targets))

    def get(self, path: str, field: str) -> list[Any]:
        try:
            with urllib.request.urlopen(f"http://{self.address}/api/v1/{path}") as response:
                return list(json.load(response)["data"][field])
        except OSError:
            return []

    def firing(self, **labels: str) -> dict[str, str]:
        """The action of each alert with these labels."""
        return {
            alert["labels"]["alertname"]: alert["annotations"]["action"]
            for alert in self.get("alerts", "alerts")
            if alert["state"] == "firing"
            and all(alert["labels"].get(name, "") == value for name, value in labels.items())
        }

    def expect(self, names: set[str], **labels: str) -> None:
        wait_until(f"{labels} has {names}", lambda: set(self.firing(**labels)) == names)


def every_rule(folder: Path) -> None:
    """Each rule names its cluster, and a healthy cluster hides none."""
    address, names = start_exporter(), set(re.findall(r"- alert: (\w+)", RULES))
    healthy = target(address, cluster="healthy", __metrics_path__="/healthy")
    prometheus = Prometheus(
        Cluster(folder), [healthy, target(address), target(address, cluster="a")]
    )
    prometheus.discover([target(address, namespace="b", pod="baton-1")])
    for cluster, namespace in [("", ""), ("a", ""), ("", "b")]:
        prometheus.expect(names, cluster=cluster, namespace=namespace)
    prometheus.expect(set(), cluster="healthy")
    for action in prometheus.firing().values():
        assert "$(" not in action and "error expanding" not in action, action


def no_targets(folder: Path) -> None:
    Prometheus(Cluster(folder), []).expect({"BatonClusterDown"}, severity="critical")


def outage(folder: Path) -> None:
    """Kills one node after another. Service discovery drops their targets."""
    cluster = Cluster(folder).start()
    static = [target(node.http, cluster="static") for node in cluster.nodes]
    healthy = target(start_exporter(), cluster="healthy", __metrics_path__="/healthy")
    prometheus = Prometheus(cluster, [healthy, *static])

    def expect(*names: str) -> None:
        # A restarted pod has new labels.
        pods = {node.http: str(node.process.pid) for node in cluster.nodes if node.process}
        prometheus.discover([target(at, namespace="pods", pod=pod) for at, pod in pods.items()])
        count = len(static) + len(pods) + 1
        wait_until("the targets", lambda: len(prometheus.get("query?query=up", "result")) == count)
        prometheus.expect(set(names), severity="critical", cluster="static")
        prometheus.expect(set(names), severity="critical", namespace="pods")
        prometheus.expect(set(), cluster="healthy")

    expect()
    cluster.nodes[0].end(signal.SIGKILL)
    expect("BatonNodeDown")
    cluster.nodes[1].end(signal.SIGKILL)
    expect("BatonNodeDown", "BatonNoQuorum", "BatonClusterDown")
    cluster.nodes[2].end(signal.SIGKILL)
    expect("BatonNodeDown", "BatonClusterDown")
    cluster.start()
    expect()


def tenant(folder: Path) -> None:
    """Repairs a tenant with only the commands in its alert."""
    cluster = Cluster(folder).start()
    prometheus = Prometheus(cluster, [target(node.http) for node in cluster.nodes])
    wait_until("the keys", lambda: "has 2 keys" in cluster.run("baton keys add failing acme bolt"))
    tenants.start_worker(cluster, "failing")
    prometheus.expect({"BatonPartitionsFailing"}, group="failing")
    why, *repair = re.findall(r"`(.*?)`", prometheus.firing()["BatonPartitionsFailing"])
    assert re.search("acme.*bad record", cluster.run(why))
    for command in repair:
        print(cluster.run(command.replace("KEY", "acme").replace("OFFSET", "1 --yes")), end="")
    key = "/v1/groups/failing/keys/acme"
    wait_until("acme works", lambda: '"offset":99' in cluster.nodes[0].call(key))
    prometheus.expect(set(), group="failing")


if __name__ == "__main__":
    run_cases({case.__name__: case for case in (every_rule, no_targets, outage, tenant)})
