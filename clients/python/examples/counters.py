"""An HTTP service that keeps a counter for each key in memory, and a program that calls it.

baton keys add counters acme bolt cato
python counters.py serve 8001      # start several, each with its own port
python counters.py call acme bolt cato
"""

import itertools
import json
import os
import signal
import sys
import threading
import time
from functools import partial
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlencode, urlsplit

import baton_client as baton

GROUP = os.environ.get("GROUP", "counters")
stop_signals: list[int] = []


def serve(port: int) -> None:
    # By guard and not by name: a key that returns to this process starts again.
    counts: dict[baton.Guard, int] = {}
    lock = threading.Lock()

    async def own(tenant: baton.Guard) -> None:
        with lock:
            counts[tenant] = 0  # A real service loads the tenant's state here.
        try:
            await tenant.wait_async(None)
        finally:
            with lock:  # The next owner starts only after the last request here.
                del counts[tenant]

    def count(key: str) -> dict[str, object] | None:
        with lock:
            tenant = member.guard(key)
            if tenant is None or tenant not in counts:
                return None
            counts[tenant] += 1
            return {"key": key, "count": counts[tenant], "token": tenant.token}

    class Service(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            url = urlsplit(self.path)
            if url.path != "/count":
                return self.send_error(404)
            result = count(parse_qs(url.query).get("key", [""])[0])
            body = json.dumps(result or {"error": "this process does not own the key"}).encode()
            self.send_response(200 if result else 421)
            self.send_header("content-type", "application/json")
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", port), Service) as server:
        with baton.Member(own, group=GROUP, keys=True, address=f"127.0.0.1:{port}") as member:
            threading.Thread(target=server.serve_forever, args=[0.1], daemon=True).start()
            while not stop_signals and not member.wait(0.1):
                pass
        server.shutdown()


def send(key: str, address: str) -> str:
    connection = HTTPConnection(address, timeout=10)
    try:
        connection.request("POST", f"/count?{urlencode({'key': key})}")
        response = connection.getresponse()
        body = response.read().decode()
    finally:
        connection.close()
    if response.status == 421:
        raise baton.NotOwner
    if response.status != 200:
        raise RuntimeError(f"{address} answered with status {response.status}")
    if not body:
        raise ConnectionError(f"{address} exited during its response")
    return body


def call(keys: list[str]) -> None:
    with baton.Router(GROUP) as router:
        for key in itertools.cycle(keys):
            if stop_signals:
                return
            print(router.call(key, partial(send, key)), flush=True)
            time.sleep(0.01)


if __name__ == "__main__":
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda received, _: stop_signals.append(received))
    match sys.argv[1:]:
        case ["serve", port]:
            serve(int(port))
        case ["call", *keys] if keys:
            call(keys)
        case _:
            sys.exit("usage: counters.py serve PORT | counters.py call KEY...")
