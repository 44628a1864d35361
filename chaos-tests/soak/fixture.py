"""Lets this version write its fixture before it is released: `cargo xtask fixture`.

A fixture has the data directories of three nodes, a backup, and what the release itself responded
to some reads. `old_data.rs` in `chaos-tests/processes` expects the same of every later build.
"""

import json
import signal
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

from cluster import BATON, ROOT, Cluster, clean_environment, wait_until

SHARDS = 2
# No test listens on these ports, so the stored addresses lead nowhere.
PEERS = "1=127.0.0.1:17101,2=127.0.0.1:17102,3=127.0.0.1:17103"
INCARNATION = "0123456789abcdef0123456789abcdef"
# The fields that every later build must reproduce.
STABLE = {
    *("items", "topic", "topic_id", "partitions", "partition", "weights", "zones"),
    *("offsets", "offset", "metadata", "key", "weight", "suspended", "reason"),
    *("value", "pool", "pools"),
    *("members", "member_id", "member_epoch", "group_epoch", "owner", "token", "state"),
    *("records", "revision", "kind", "cause", "at_ms"),
    *("consumer.heartbeat.interval.ms", "consumer.session.timeout.ms"),
}
# A restored cluster has other topic ids, tokens and times.
RESTORED = STABLE - {"topic_id", "token", "at_ms"}


def select(value: Any, fields: set[str]) -> Any:
    if isinstance(value, dict):
        return {name: select(part, fields) for name, part in value.items() if name in fields}
    return [select(part, fields) for part in value] if isinstance(value, list) else value


class Writer:
    def __init__(self, folder: Path) -> None:
        self.cluster = Cluster(folder, {"peers": PEERS, "shards": str(SHARDS)})
        self.reads: list[str] = []

    def ask(self, method: str, path: str, body: object = None, refusal: str | None = None) -> Any:
        """Retries until the request succeeds, or is refused with this code."""
        found: dict[str, Any] = {}

        def is_answered() -> bool:
            text = self.cluster.nodes[0].call(path, method, body, timeout=30)
            found["response"] = json.loads(text or "{}")
            code = found["response"].get("code")
            assert code == refusal or found["response"].get("retriable"), f"{path}: {text}"
            return code == refusal and (text != "" or method == "DELETE")

        wait_until(f"{method} {path} is answered", is_answered)
        return found["response"]

    def commit(self, group: str, offsets: list[dict[str, Any]]) -> None:
        def is_accepted() -> bool:
            results = self.ask("PUT", f"/v1/groups/{group}/offsets", {"offsets": offsets})
            return all(result.get("code") is None for result in results["results"])

        wait_until(f"{group} has its offsets", is_accepted)

    def write_data(self, name: str) -> None:
        """A topic, settings and offsets, and a command that the log has but refuses."""
        self.ask("PUT", f"/v1/topics/{name}", {"partitions": 4})
        self.ask("PUT", f"/v1/topics/{name}", {"partitions": 2}, refusal="TOPIC_CANNOT_SHRINK")
        self.ask("PATCH", f"/v1/groups/{name}/config", {"consumer.heartbeat.interval.ms": 2000})
        position = {"topic": name, "metadata": "größe ☃"}
        self.commit(name, [{**position, "partition": p, "offset": 100 + p} for p in range(4)])
        self.reads += [f"/v1/topics/{name}", f"/v1/groups/{name}/config"]
        self.reads.append(f"/v1/groups/{name}/offsets")

    def write_keys(self, group: str) -> None:
        """Keys with every attribute, a suspended key, and a removed key that can be restored."""
        keys = f"/v1/groups/{group}/keys"
        acme = {"key": "acme", "weight": 3, "value": "https://größe.example", "pool": "eu"}
        self.ask("PATCH", keys, {"add": [acme, {"key": "bolt/ü"}, {"key": "cato", "value": "old"}]})
        self.commit(group, [{"key": "acme", "offset": 4711, "metadata": "cursor"}])
        self.ask("PATCH", keys, {"suspend": ["bolt/ü"], "reason": "unpaid"})
        self.ask("PATCH", keys, {"remove": ["cato"]})
        self.reads += [keys, f"/v1/groups/{group}/offsets"]

    def write_members(self, topic: str) -> None:
        """Groups with a working member, a removed member's holds, and a member of a pool."""
        keys = [{"key": f"k{number}", "value": str(number), "pool": "eu"} for number in range(4)]
        self.ask("PATCH", f"/v1/groups/{topic}-pooled/keys", {"add": keys})
        subscriptions: dict[str, dict[str, Any]] = {
            f"{topic}-working": {"subscribed_topics": [topic]},
            f"{topic}-held": {"subscribed_topics": [topic]},
            f"{topic}-pooled": {"keys": True, "pools": ["eu"]},
        }
        for group, subscription in subscriptions.items():
            path = f"/v1/groups/{group}"
            self.ask("PATCH", f"{path}/config", {"consumer.session.timeout.ms": 1_800_000})
            self.join(path, subscription)
            if group.endswith("held"):
                self.ask("DELETE", f"{path}/members/worker?force=true")
            history = self.ask("GET", f"{path}/history")["records"]
            self.reads += [path, f"{path}/assignment"]
            self.reads.append(f"{path}/history?until={history[-1]['revision']}")

    def join(self, path: str, subscription: dict[str, Any]) -> None:
        request = {"incarnation": INCARNATION, "member_epoch": 0, "owned": [], **subscription}

        def owns_all() -> bool:
            response = self.ask("POST", f"{path}/members/worker/heartbeat", request)
            request.pop("pools", None)  # Only a join may name them.
            request["member_epoch"] = response["member_epoch"]
            return any(len(t["partitions"]) == 4 for t in response["assignment"] or [])

        wait_until("the member owns all partitions", owns_all)

    def force_snapshots(self) -> None:
        """Fills log segments, so that every Raft group takes a snapshot and purges its log."""
        self.ask("PUT", "/v1/topics/filler", {"partitions": 50})
        position = {"topic": "filler", "offset": 1, "metadata": "x" * 4000}

        def has_snapshots() -> bool:
            self.commit("filler", [{**position, "partition": p} for p in range(50)])
            folders = [node.data / "snapshots" for node in self.cluster.nodes]
            return all(len(list(folder.iterdir())) > SHARDS for folder in folders)

        wait_until("every node has snapshots", has_snapshots)
        self.ask("DELETE", "/v1/topics/filler")

    def record(self, fields: set[str]) -> dict[str, Any]:
        return {path: select(self.ask("GET", path.split("?")[0]), fields) for path in self.reads}

    def write(self) -> list[str]:
        """Returns the names of the files and directories of the fixture."""
        folder, expected = self.cluster.folder, {}
        self.cluster.start()
        self.write_data("orders")
        self.write_keys("orders-keys")
        environment = clean_environment() | {"BATON_SERVERS": self.cluster.servers}
        subprocess.run([BATON, "backup", "backup.jsonl"], cwd=folder, env=environment, check=True)
        expected["restored"] = self.record(RESTORED)
        self.write_members("orders")
        self.force_snapshots()
        # These changes are only in the log, and in some checkpoints.
        self.write_data("payments")
        self.write_keys("payments-keys")
        self.write_members("payments")
        expected["opened"] = self.record(STABLE)
        (folder / "expected.json").write_text(json.dumps(expected, indent=1, ensure_ascii=False))
        self.cluster.nodes[0].end(signal.SIGTERM)
        self.cluster.end()
        names = [node.data.name for node in self.cluster.nodes]
        return [*names, "expected.json", "backup.jsonl"]


def anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = ""
    return entry


def main(version: str) -> None:
    archive = ROOT / "chaos-tests" / "fixtures" / f"{version}.tar.gz"
    if archive.exists():
        sys.exit(f"{archive} exists, and a fixture is never rewritten")
    with tempfile.TemporaryDirectory(prefix="baton-fixture-") as folder:
        writer = Writer(Path(folder) / "cluster")
        try:
            names = writer.write()
        finally:
            writer.cluster.end()
        with tarfile.open(archive, "w:gz") as tar:
            for name in names:
                tar.add(writer.cluster.folder / name, name, filter=anonymous)


if __name__ == "__main__":
    main(*sys.argv[1:])
