"""HTTP/1.1 for the lease thread, with kept connections and several servers.

A heartbeat must be cancelled at any time and must not wait for a server that is silent, so the
blocking client of the standard library does not fit.
"""

import json
import re
import ssl
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any
from weakref import WeakSet

from . import _clock
from ._access import Access, Server
from ._connection import Connection, Resolver, Socket, connect
from ._errors import NoAnswer
from ._identity import HEADER, Identity
from ._server_order import ServerOrder
from ._strain import is_overload
from ._survey import Answer, Survey
from ._tasks import NEVER, Task, first_success, wait_for_any

BODY_MAX = 64 << 20
LINE_MAX = 64 << 10
# Send a copy of an urgent request to the next server after this part of its timeout.
HEDGE_FRACTION = 4
# How long each server has to name its cluster.
SURVEY_SECONDS = 3.0
# The same after a survey that has only timed out. An overloaded node lets a new connection
# wait this long, and reconnecting would add to its load.
PATIENT_SURVEY_SECONDS = 12.0
# How long a server that has failed is not followed as the leader.
AVOID_SECONDS = 10.0
# One address can lead to several nodes, so a rejected token gets at least this many attempts.
TOKEN_ATTEMPTS = 8
_NOT_HTTP = "the response is not HTTP. Does the address need https://?"
# What tells Baton's responses from a proxy's JSON.
_PROBLEM_FIELDS = {"code": str, "detail": str, "action": str, "retriable": bool}
_RESULT_FIELDS = {
    re.compile(r"POST /v1/groups/[^/]+/members/[^/]+/heartbeat"): "lease_ms",
    re.compile(r"GET /v1/groups/[^/]+/routes"): "routes",
    re.compile(r"GET /v1/groups/[^/]+/offsets"): "offsets",
    re.compile(r"PUT /v1/groups/[^/]+/offsets"): "results",
    re.compile(r"POST /v1/groups/[^/]+/tickets"): "ticket",
    re.compile(r"GET /v1/topics/"): "partitions",
}


@dataclass(frozen=True)
class Response:
    """An answer of Baton: success, or a problem document."""

    status: int
    body: dict[str, Any]


class Client:
    """Sends requests to the server that answered last, and to the next one after a failure.

    Responses name the leader of the group. The client goes there only if the user has given this
    address: a load balancer may stand in front of nodes that clients cannot reach.
    """

    def __init__(self, access: Access) -> None:
        self._access = access
        self._servers = access.servers
        self._resolvers = {s: Resolver(s.host, s.port) for s in set(self._servers)}
        self.identity = Identity(access)
        self._order = ServerOrder(len(self._servers))
        # All attempts of a request were rejected, and none has succeeded since.
        self._is_rejected = False
        self._is_survey_patient = False
        self._avoided_until = dict.fromkeys(self._servers, 0)
        self._kept: dict[Server, list[Connection]] = {server: [] for server in self._servers}
        self._sockets: WeakSet[Socket] = WeakSet()

    async def request(
        self,
        method: str,
        path: str,
        body: object,
        seconds: float,
        hedged: bool = False,
        ticket: str | None = None,
        connect_seconds: float | None = None,
    ) -> Response:
        """Sends a request once, or copies of it to several servers if `hedged` is set.

        Raises `NoAnswer` with the cause, even if a proxy has answered in Baton's place.
        """
        await self.choose_cluster()
        content = b"" if body is None else json.dumps(body).encode()
        send = partial(self._send, method, path, content, ticket, connect_seconds)
        for _ in range(1 if self._is_rejected else max(len(self._servers), TOKEN_ATTEMPTS)):
            response = await self._attempt(send, path, seconds, hedged)
            if response.status != 401:
                self._is_rejected &= response.status >= 500
                return response
            self._access.reload_token()
        self._is_rejected = True
        return response

    async def _attempt(
        self,
        send: Callable[[Server], Coroutine[Any, Any, Response]],
        path: str,
        seconds: float,
        hedged: bool,
    ) -> Response:
        first = self._order.next(path)
        servers = [
            self._servers[(first + i) % len(self._servers)]
            for i in range(len(self._servers) if hedged else 1)
        ]
        attempts = [partial(send, server) for server in servers]
        try:
            return await first_success(attempts, seconds / HEDGE_FRACTION, _clock.after(seconds))
        except OSError as error:
            self._avoid(servers[0])
            self._order.note_silence(path, first)
            cause = error if isinstance(error, NoAnswer) else f"{servers[0].netloc}: {error}"
            raise NoAnswer(str(cause)) from error

    def close(self) -> None:
        for server, resolver in self._resolvers.items():
            resolver.close()
            self._disconnect(server)

    def close_inherited(self) -> None:
        """Closes a forked child's copies of all connections. The parent's copies stay open."""
        for inherited in self._sockets:
            inherited.close()

    async def choose_cluster(self, end: int = NEVER) -> None:
        """Surveys the servers, unless the cluster is known. Raises `NoCluster` by `end`."""
        if not self.identity.needs_survey():
            return
        survey = Survey(self.identity.servers)
        seconds = PATIENT_SURVEY_SECONDS if self._is_survey_patient else SURVEY_SECONDS

        async def ask(server: Server) -> None:
            try:
                attempt = partial(self._ask_for_cluster, server)
                answer = await first_success([attempt], 0, _clock.after(seconds))
            except OSError as error:
                answer = Answer("failed", str(error))
            survey.record(server, answer, _clock.now())

        tasks = [Task(ask(server)) for server in self.identity.servers]
        try:
            while _clock.now() < (until := min(survey.ends_at, end)):
                ready = await wait_for_any(tasks, until)
                for task in tasks:
                    if not task.is_done:
                        task.step(ready)
        finally:
            for task in tasks:
                task.cancel()
        agreeing = survey.agreeing()
        try:
            self.identity.choose(survey.conclude(_clock.now()))
        except NoAnswer:
            for server in set(self.identity.servers).difference(agreeing):
                self._disconnect(server)
            self._is_survey_patient = survey.has_only_timed_out()
            raise
        self._order.begin(self._servers.index(agreeing[0]))

    async def _ask_for_cluster(self, server: Server) -> Answer:
        try:
            return await self._use_connection(server, partial(self._probe, server))
        except ssl.SSLCertVerificationError as error:
            self._access.reload_ca()
            raise OSError(f"{error}. Check `ca` or BATON_CA") from error

    async def _probe(self, server: Server, connection: Connection) -> Answer:
        reusable = False
        try:
            request = f"GET {server.prefix}/healthz HTTP/1.1\r\nhost: {server.netloc}\r\n\r\n"
            await connection.write(request.encode("latin-1"))
            status, headers = await _read_head(connection)
            await _read_body(connection, status, headers)
            reusable = HEADER in headers and _stays_open(headers)
        except (ValueError, IndexError) as error:
            raise OSError(_NOT_HTTP) from error
        finally:
            self._put_back(server, connection, reusable)
        return Answer("named", headers[HEADER]) if headers.get(HEADER) else Answer("unnamed")

    async def _use_connection[T](
        self,
        server: Server,
        use: Callable[[Connection], Awaitable[T]],
        connect_seconds: float | None = None,
    ) -> T:
        kept = self._kept[server]
        while kept:
            # The server may have closed an idle connection. All requests of a member can be sent
            # twice: the first copy decides.
            with suppress(ConnectionError, ssl.SSLError):
                return await use(kept.pop())
        end = NEVER if connect_seconds is None else _clock.after(connect_seconds)
        return await use(await first_success([partial(self._connect, server)], 0, end))

    def _put_back(self, server: Server, connection: Connection, is_reusable: bool) -> None:
        if is_reusable:
            self._kept[server].append(connection)
        else:
            connection.close()

    async def _connect(self, server: Server) -> Connection:
        tls = self._access.tls if server.tls else None
        return await connect(self._resolvers[server], tls, server.host, self._sockets)

    async def _send(
        self,
        method: str,
        path: str,
        content: bytes,
        ticket: str | None,
        connect_seconds: float | None,
        server: Server,
    ) -> Response:
        lines = [
            f"{method} {server.prefix}{path} HTTP/1.1",
            f"host: {server.netloc}",
            "content-type: application/json",
            f"content-length: {len(content)}",
        ]
        if self._access.token:
            lines.append(f"authorization: Bearer {self._access.token}")
        if self.identity.cluster:
            lines.append(f"{HEADER}: {self.identity.cluster}")
        if ticket:
            lines.append(f"x-baton-ticket: {ticket}")
        request = "\r\n".join([*lines, "", ""]).encode("latin-1") + content
        field = next((f for p, f in _RESULT_FIELDS.items() if p.match(f"{method} {path}")), None)
        try:
            return await self._use_connection(
                server,
                lambda connection: self._exchange(server, connection, path, request, field),
                connect_seconds,
            )
        except ssl.SSLCertVerificationError as error:
            self._access.reload_ca()
            raise NoAnswer(f"{server.netloc}: {error}. Check `ca` or BATON_CA") from error
        except OSError as error:
            raise NoAnswer(f"{server.netloc}: {error}") from error

    async def _exchange(
        self, server: Server, connection: Connection, path: str, request: bytes, field: str | None
    ) -> Response:
        reusable = False
        try:
            await connection.write(request)
            status, headers = await _read_head(connection)
            text = await _read_body(connection, status, headers)
            body = {} if status == 204 else _json_object(text)
            if body is None or not _is_from_baton(status, body, field):
                raise OSError(f"status {status} from a proxy or another server, not from Baton")
            try:
                self.identity.check(server, headers.get(HEADER), status < 300)
            except OSError:
                self._close_kept(server)
                raise
            # An overloaded node works, and a new connection would add to its load.
            has_failed = status == 401 or (status >= 500 and not is_overload(body))
            if status == 401:
                self._avoid(server)
            elif has_failed:
                self._disconnect(server)
            else:
                reusable = _stays_open(headers)
            leader = None if status == 401 else headers.get("x-baton-leader")
            following = self._choose_next(server, has_failed, leader)
            self._order.note_answer(path, self._servers.index(server), following, status < 300)
            return Response(status, body)
        except (ValueError, IndexError) as error:
            raise OSError(_NOT_HTTP) from error
        finally:
            self._put_back(server, connection, reusable)

    def _choose_next(self, server: Server, has_failed: bool, leader: str | None) -> int:
        for i, known in enumerate(self._servers):
            is_leader = known.netloc == leader and known.tls == server.tls
            if is_leader and _clock.now() >= self._avoided_until[known]:
                return i
        return (self._servers.index(server) + has_failed) % len(self._servers)

    def _avoid(self, server: Server) -> None:
        self._avoided_until[server] = _clock.after(AVOID_SECONDS)
        self._disconnect(server)

    def _disconnect(self, server: Server) -> None:
        """Behind a load balancer or a shared name, only a new connection reaches another node."""
        self._resolvers[server].rotate()
        self._close_kept(server)

    def _close_kept(self, server: Server) -> None:
        while self._kept[server]:
            self._kept[server].pop().close()


async def _read_head(connection: Connection) -> tuple[int, dict[str, str]]:
    while True:
        status = int((await connection.read_line(LINE_MAX)).split()[1])
        headers = {}
        while line := (await connection.read_line(LINE_MAX)).strip():
            name, _, value = line.decode("latin-1").partition(":")
            headers[name.strip().lower()] = value.strip()
        if status >= 200:
            return status, headers


async def _read_body(connection: Connection, status: int, headers: dict[str, str]) -> bytes:
    if status == 204 or status == 304:
        return b""
    if "chunked" in headers.get("transfer-encoding", "").lower():
        chunks = bytearray()
        while size := int((await connection.read_line(LINE_MAX)).split(b";")[0], 16):
            _check_size(len(chunks) + size)
            chunks += await connection.read_exactly(size)
            await connection.read_exactly(2)
        while (await connection.read_line(LINE_MAX)).strip():
            pass
        return bytes(chunks)
    if "content-length" in headers:
        size = int(headers["content-length"])
        _check_size(size)
        return await connection.read_exactly(size)
    headers["connection"] = "close"
    text = await connection.read_to_end(BODY_MAX)
    _check_size(len(text))
    return text


def _check_size(size: int) -> None:
    if size > BODY_MAX:
        raise OSError(f"the response is larger than {BODY_MAX} bytes")


def _stays_open(headers: dict[str, str]) -> bool:
    return "close" not in headers.get("connection", "").lower()


def _is_from_baton(status: int, body: dict[str, Any], field: str | None) -> bool:
    if status in (200, 204):
        return field is None or field in body
    return all(isinstance(body.get(name), kind) for name, kind in _PROBLEM_FIELDS.items())


def _json_object(text: bytes) -> dict[str, Any] | None:
    try:
        value = json.loads(text)
    except ValueError, RecursionError:
        return None
    return value if isinstance(value, dict) else None
