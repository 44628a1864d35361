"""Clusters of Baton and of etcd behind one interface, for the benchmarks in this folder."""

import asyncio
import random
import secrets
import signal
import ssl
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from time import monotonic
from typing import Any

from launcher import Launcher
from testkit import WITH_PARENT, reserve_ports

from beside_etcd_commits import KeyWriter, OffsetWriter, Writer
from beside_etcd_wire import (
    FAILURES,
    Connection,
    Grpc,
    Http,
    RetriableError,
    decode_message,
    encode_message,
)
from processes import cpu_seconds

NODES = 3
SESSIONS = 1_000
WRITERS_MAX = 128
INCARNATION = secrets.token_hex(16)
# Baton's default session timeout. etcd's library renews a lease three times in this period.
SESSION_SECONDS = 15
KEEP_ALIVE_SECONDS = SESSION_SECONDS / 3


class Cluster[C: Connection](ABC):
    """Nodes with default settings, each in its own process."""

    protocol: type[C]
    tls: ssl.SSLContext | None = None

    def __init__(self, binary: Path) -> None:
        self.binary = binary
        self.ports, self.peer_ports = reserve_ports(NODES), reserve_ports(NODES)
        self.nodes: dict[int, Launcher] = {}
        # The sessions that own exactly their share of the partitions or keys, and since when.
        self.owners: dict[int, float] = {}
        self.renewals = self._writes = 0

    @abstractmethod
    def build_arguments(self, node: int, data: Path) -> list[str]:
        """The command line of a node, without the binary."""

    @abstractmethod
    async def write(self, connection: C) -> None:
        """Makes one replicated write."""

    @abstractmethod
    async def find_leader(self) -> int:
        """The node that leads the Raft group behind `write`."""

    @abstractmethod
    async def hold_session(self, number: int) -> None:
        """Opens a session and renews it until cancelled. Raises an error if it is lost."""

    @abstractmethod
    async def open_writers(self, group: str, count: int) -> list[Writer]:
        """Connects writers to the group's leader, each for its own partition or key."""

    async def spread_writers(self, count: int, groups: int) -> list[Writer]:
        writers = []
        for group in range(groups):
            writers += await self.open_writers(f"offsets-{group}", count // groups)
        return writers

    @contextmanager
    def run_nodes(self) -> Iterator[None]:
        with TemporaryDirectory(prefix="beside-etcd-") as folder:
            self._folder = Path(folder)
            try:
                for node in range(NODES):
                    self.start_node(node)
                yield
            finally:
                for node in list(self.nodes):
                    self.kill_node(node)

    def start_node(self, node: int) -> None:
        launcher = self.nodes[node] = Launcher(str(self.binary), self._folder / f"{node}.log")
        launcher.prefix = WITH_PARENT
        launcher.launch(self.build_arguments(node, self._folder / f"data-{node}"))

    def kill_node(self, node: int) -> None:
        self.nodes.pop(node).end(signal.SIGKILL)

    def check_nodes(self) -> None:
        for node in self.nodes.values():
            if node.has_exited():
                raise RuntimeError(f"a node has exited:\n{node.log.read_text()}")

    async def retry_request[T](self, port: int, request: Callable[[C], Awaitable[T]]) -> T:
        while True:
            try:
                with closing(await self.protocol.open(port, self.tls)) as connection:
                    return await asyncio.wait_for(request(connection), 2)
            except FAILURES:
                self.check_nodes()
                await asyncio.sleep(0.1)

    async def wait_until_ready(self) -> None:
        for port in self.ports:
            await self.retry_request(port, self.write)

    def cpu_seconds(self) -> float:
        return sum(cpu_seconds(node.pid) for node in self.nodes.values())

    def memory_mib(self, field: str) -> float:
        """A field of smaps_rollup, summed over the nodes."""
        kib = 0
        for node in self.nodes.values():
            words = Path(f"/proc/{node.pid}/smaps_rollup").read_text().split()
            kib += int(words[words.index(f"{field}:") + 1])
        return kib / 1024


class Baton(Cluster[Http]):
    protocol = Http

    def build_arguments(self, node: int, data: Path) -> list[str]:
        peers = ",".join(f"{n}=127.0.0.1:{port}" for n, port in enumerate(self.peer_ports, 1))
        return [
            *("serve", "--node-id", str(node + 1), "--data", str(data)),
            *("--http", f"127.0.0.1:{self.ports[node]}", "--peers", peers),
        ]

    async def wait_until_ready(self) -> None:
        topic = {"partitions": SESSIONS}
        await self.retry_request(self.ports[0], lambda c: c.call("PUT", "/v1/topics/slots", topic))
        await super().wait_until_ready()

    async def write(self, connection: Http) -> None:
        self._writes += 1
        offset = {"topic": "slots", "partition": 0, "offset": self._writes}
        response = await connection.call("PUT", "/v1/groups/writes/offsets", {"offsets": [offset]})
        if response["results"][0]["code"]:
            raise RetriableError(f"the offset was rejected: {response}")

    async def find_leader(self) -> int:
        async def ask_node(connection: Http) -> int:
            await self.write(connection)
            return self.ports.index(connection.leader_port)

        return await self.retry_request(self.ports[0], ask_node)

    async def open_writers(self, group: str, count: int) -> list[Writer]:
        async def join(connection: Http) -> list[Writer]:
            await connection.call("PUT", "/v1/topics/work", {"partitions": WRITERS_MAX})
            # Repeating the join renews the session, and returns the same assignment.
            body = {"incarnation": INCARNATION, "member_epoch": 0, "subscribed_topics": ["work"]}
            path = f"/v1/groups/{group}/members/m/heartbeat"
            if not (topics := (await connection.call("POST", path, body))["assignment"]):
                raise RetriableError("the leader does not know the topic yet")
            port = connection.leader_port
            return [
                OffsetWriter(port, self.tls, group, INCARNATION, p["partition"], p["token"])
                for p in topics[0]["partitions"][:count]
            ]

        return await self.retry_request(self.ports[0], join)

    async def hold_session(self, number: int) -> None:
        await self.hold_member("idle", "slots", number, 1)

    async def hold_member(self, group: str, topic: str, number: int, share: int) -> None:
        """Runs a member, which is among `owners` while it has `share` partitions."""
        port, path = self.ports[number % NODES], f"/v1/groups/{group}/members/m{number}/heartbeat"
        state = {"incarnation": secrets.token_hex(16), "member_epoch": 0, "assignment_revision": 0}
        extra: dict[str, Any] = {"subscribed_topics": [topic], "owned": []}
        connection = await Http.open(port, self.tls)
        try:
            while True:
                try:
                    response = await connection.call("POST", path, state | extra)
                except RetriableError:
                    await asyncio.sleep(0.3)
                    continue
                self.renewals += 1
                state["member_epoch"] = response["member_epoch"]
                # The libraries shorten each poll by up to a tenth.
                extra = {"wait_ms": random.randint(1_800, 2_000)}
                if (topics := response["assignment"]) is not None:
                    owned = [p["partition"] for entry in topics for p in entry["partitions"]]
                    state["assignment_revision"] = response["assignment_revision"]
                    extra = {"owned": [{"topic": topic, "partitions": owned}]}
                    if len(owned) == share:
                        self.owners.setdefault(number, monotonic())
                    else:
                        self.owners.pop(number, None)
                if connection.leader_port != port:
                    port = connection.leader_port
                    connection.close()
                    connection = await Http.open(port, self.tls)
        finally:
            connection.close()


class TlsBaton(Baton):
    """Clients and peers connect with TLS."""

    @contextmanager
    def run_nodes(self) -> Iterator[None]:
        with TemporaryDirectory(prefix="certificates-") as folder:
            self._certificates = Path(folder)
            for arguments in (["ca"], ["node", "127.0.0.1"]):
                command = [str(self.binary), "certificate", *arguments]
                subprocess.run(command, cwd=folder, check=True, capture_output=True)
            self.ca_file = self._certificates / "ca.pem"
            self.tls = ssl.create_default_context(cafile=self.ca_file)
            with super().run_nodes():
                yield

    def build_arguments(self, node: int, data: Path) -> list[str]:
        files = {"ca": "ca.pem", "cert": "127.0.0.1.pem", "key": "127.0.0.1.key"}
        options = [f"--tls-{name}={self._certificates / file}" for name, file in files.items()]
        return super().build_arguments(node, data) + options


class Etcd(Cluster[Grpc]):
    """The field numbers are those of etcd's rpc.proto."""

    protocol = Grpc

    def build_arguments(self, node: int, data: Path) -> list[str]:
        client = f"http://127.0.0.1:{self.ports[node]}"
        peers = [f"http://127.0.0.1:{port}" for port in self.peer_ports]
        return [
            *("--name", f"n{node}", "--data-dir", str(data)),
            *("--initial-cluster", ",".join(f"n{n}={peer}" for n, peer in enumerate(peers))),
            *("--listen-client-urls", client, "--advertise-client-urls", client),
            *("--listen-peer-urls", peers[node], "--initial-advertise-peer-urls", peers[node]),
        ]

    async def write(self, connection: Grpc) -> None:
        self._writes += 1
        await connection.call("KV/Put", {1: b"writes", 2: b"%d" % self._writes})

    async def find_leader(self) -> int:
        while True:
            for node, port in enumerate(self.ports):
                status = await self.retry_request(port, lambda c: c.call("Maintenance/Status", {}))
                leader_id, member_id = status.get(4), decode_message(status[1])[2]
                if leader_id == member_id:
                    return node
            await asyncio.sleep(0.1)

    async def open_writers(self, group: str, count: int) -> list[Writer]:
        port = self.ports[await self.find_leader()]
        return [KeyWriter(port, f"{group}/work/{number}") for number in range(count)]

    async def hold_session(self, number: int) -> None:
        key = b"idle/%d" % number
        with closing(await Grpc.open(self.ports[number % NODES])) as connection:
            lease = (await connection.call("Lease/LeaseGrant", {1: SESSION_SECONDS}))[2]
            await connection.call("KV/Put", {1: key, 2: b"m%d" % number, 3: lease})
            await connection.call("Watch/Watch", {1: encode_message({1: key})}, last=False)
            response = await connection.call("Lease/LeaseKeepAlive", {1: lease}, last=False)
            self.owners[number] = monotonic()
            while response.get(3):  # The lease's time to live.
                self.renewals += 1
                await asyncio.sleep(KEEP_ALIVE_SECONDS)
                response = await connection.send({1: lease})
        raise RuntimeError("a lease has expired; try again when the machine is less busy")
