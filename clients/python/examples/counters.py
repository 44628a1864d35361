"""An HTTP service that keeps a counter for each key in memory, and a program that calls it.

baton keys add counters acme bolt cato
python counters.py serve 8001      # start several, each with its own port
python counters.py call acme bolt cato

With DATABASE_URL, the counts are stored in PostgreSQL. Create the tables with clients/counters.sql,
and install `psycopg[binary,pool]`. docs/workers/routing.md explains the code.
"""

import itertools
import json
import logging
import os
import signal
import sys
import threading
import time
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlencode, urlsplit

import baton_client as baton
from baton_client import postgres

GROUP = os.environ.get("GROUP", "counters")
DELAY_MS = int(os.environ.get("DELAY_MS", "0"))
TIMEOUT_MS = int(os.environ.get("TIMEOUT_MS", "30000"))
stop_signals: list[int] = []


class Database:
    def __init__(self, url: str) -> None:
        from psycopg_pool import ConnectionPool

        self.pool = ConnectionPool(
            url,
            open=True,
            check=ConnectionPool.check_connection,
            timeout=5,
            reconnect_timeout=5,  # Keeps the pool's own backoff short during an outage.
            kwargs={
                "connect_timeout": 5,
                "tcp_user_timeout": 10_000,
                "options": "-c statement_timeout=10s",  # `register` may wait for 5 s.
            },
        )

    def register(self, tenant: baton.Guard) -> None:
        with self.pool.connection() as db:
            postgres.register(db, tenant)

    def read(self, tenant: baton.Guard | baton.Upcoming) -> int:
        with self.pool.connection() as db:
            query = "select count from counter where resource = %s"
            row = db.execute(query, [f"{GROUP}/{tenant.key}"]).fetchone()
        return int(row[0]) if row else 0

    def write(self, tenant: baton.Guard, count: int) -> None:
        with self.pool.connection() as db, postgres.fenced(db, tenant):
            db.execute(
                "insert into counter (resource, count) values (%s, %s) "
                "on conflict (resource) do update set count = excluded.count",
                [f"{GROUP}/{tenant.key}", count],
            )

    def close(self) -> None:
        self.pool.close()


class NoDatabase:
    """Stores nothing, so a count restarts with each owner."""

    def register(self, tenant: baton.Guard) -> None:
        pass

    def read(self, tenant: baton.Guard | baton.Upcoming) -> int:
        return 0

    def write(self, tenant: baton.Guard, count: int) -> None:
        tenant.check()

    def close(self) -> None:
        pass


Store = Database | NoDatabase


class Counter:
    """The state of one key."""

    def __init__(self, store: Store, count: int) -> None:
        self.store = store
        self.count = count
        self.lock = threading.Lock()
        self.error: Exception | None = None

    def increment(self, tenant: baton.Guard) -> int:
        with self.lock:
            if self.error is not None:
                raise baton.NotOwner(f"{tenant} must be reloaded")
            try:
                self.store.write(tenant, self.count + 1)
            except Exception as error:
                self.error = error  # The write may have been committed, so `count` may be wrong.
                raise
            self.count += 1
            return self.count


def load(store: Store, upcoming: baton.Upcoming) -> Counter:
    return Counter(store, store.read(upcoming))  # The previous owner may still be writing.


def own(tenant: baton.Guard, counter: Counter) -> None:
    counter.store.register(tenant)  # Locks out the previous owner.
    counter.count = counter.store.read(tenant)  # Catches up with its last writes.
    tenant.publish(counter)
    while tenant.wait(0.2):
        if counter.error is not None:
            raise counter.error  # The library reports it, and calls `load` and `own` again.


def handle_count(member: baton.Member, key: str, delay_ms: int) -> tuple[int, dict[str, object]]:
    try:
        with member.serve(key) as request:
            started_ms = now_ms()
            time.sleep(delay_ms / 1_000)  # Simulates slow work.
            count = request.state.increment(request.guard)
            return 200, {
                "key": key,
                "count": count,
                "token": request.guard.token,
                "started_ms": started_ms,
                "finished_ms": now_ms(),
            }
    except (baton.NotOwner, baton.Lost) as error:
        return 421, {"error": str(error)}  # Nothing was written, so the router may retry.
    except Exception as error:
        return 500, {"error": str(error)}


def now_ms() -> int:
    return time.time_ns() // 1_000_000


class Server(ThreadingHTTPServer):
    member: baton.Member
    daemon_threads = False  # Closing the server waits for responses in progress.
    request_queue_size = 128


class Endpoint(BaseHTTPRequestHandler):
    server: Server
    timeout = 5  # A silent client must not block the shutdown.

    def do_POST(self) -> None:
        url = urlsplit(self.path)
        if url.path != "/count":
            return self.send_error(404)
        query = dict(parse_qsl(url.query))
        delay_ms = query.get("delay_ms", "0")
        if not delay_ms.isdecimal():
            return self.send_error(400, "delay_ms must be a non-negative integer")
        status, result = handle_count(self.server.member, query.get("key", ""), int(delay_ms))
        body = json.dumps(result).encode()
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def serve(port: int) -> None:
    url = os.environ.get("DATABASE_URL")
    store = Database(url) if url else NoDatabase()
    with closing(store), Server(("127.0.0.1", port), Endpoint) as server:
        address = f"127.0.0.1:{server.server_port}"
        server.member = baton.Member(
            own, group=GROUP, keys=True, address=address, prepare=partial(load, store)
        )
        threading.Thread(target=server.serve_forever, args=[0.1], daemon=True).start()
        while not stop_signals and not server.member.wait(0.1):
            pass
        server.member.leave()  # Keeps serving each key until its next owner is prepared.
        server.shutdown()


def send(key: str, address: str) -> str:
    with closing(HTTPConnection(address, timeout=20)) as connection:
        connection.request("POST", "/count?" + urlencode({"key": key, "delay_ms": DELAY_MS}))
        response = connection.getresponse()
        body = response.read().decode()
    if response.status == 421:
        raise baton.NotOwner
    if response.status != 200:
        raise RuntimeError(f"{address} responded with status {response.status}: {body}")
    if not body:
        raise ConnectionError(f"{address} exited during its response")
    return body


def call(keys: list[str]) -> None:
    with baton.Router(GROUP) as router:
        for key in itertools.cycle(keys):
            if stop_signals:
                return
            body = router.call(key, partial(send, key), timeout=TIMEOUT_MS / 1_000)
            print(body, flush=True)
            time.sleep(0.01)


if __name__ == "__main__":
    logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s")
    logging.getLogger("baton_client").setLevel(logging.INFO)
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda received, _: stop_signals.append(received))
    try:
        match sys.argv[1:]:
            case ["serve", port]:
                serve(int(port))
            case ["call", *keys] if keys:
                call(keys)
            case _:
                sys.exit("usage: counters.py serve PORT | counters.py call KEY...")
    except baton.BatonError as error:
        sys.exit(f"{error.code}: {error}")
