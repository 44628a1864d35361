"""The lease thread's HTTP client, with the responses that proxies and other servers send."""

import socket
import threading

import pytest

from baton_client import NoAnswer, _clock
from baton_client._access import Access
from baton_client._http import Client
from baton_client._native import Poller
from baton_client._tasks import NEVER, Task, wait_for_any

OK = b"HTTP/1.1 200 OK\r\n"


def serve(response):
    """A server that answers one request in small pieces, or never."""
    listener = socket.create_server(("127.0.0.1", 0))

    def answer():
        with listener:
            connection = listener.accept()[0]
        with connection:
            connection.recv(65_536)
            if response is None:
                connection.recv(1)
                return
            for start in range(0, len(response), 7):
                connection.sendall(response[start : start + 7])

    threading.Thread(target=answer, daemon=True).start()
    return f"localhost:{listener.getsockname()[1]}"


def request(*responses, seconds=30, hedged=False):
    client = Client(Access([serve(response) for response in responses], cluster="0" * 32))
    task, ready = Task(client.request("GET", "/v1/x", None, seconds, hedged)), set()
    try:
        while task.step(ready) or not task.is_done:
            wait = wait_for_any([task], NEVER)
            ready = Poller().ready(wait.events, max(wait.until - _clock.now(), 0) / _clock.SECOND)
    finally:
        client.close()
    return task.result.body


@pytest.mark.parametrize(
    "response",
    [
        OK + b'Content-Length: 7\r\n\r\n{"a":1}',
        OK + b'Transfer-Encoding: chunked\r\n\r\n3;x\r\n{"a\r\n4\r\n":1}\r\n0\r\nT: 1\r\n\r\n',
        b'HTTP/1.0 200 OK\r\n\r\n{"a":1}',
        b"HTTP/1.1 100 Continue\r\n\r\n" + OK + b'content-length: 7\r\n\r\n{"a":1}',
    ],
)
def test_every_framing_is_read(response):
    assert request(response) == {"a": 1}


@pytest.mark.parametrize(
    ("response", "cause"),
    [
        (OK + b"content-length: 6\r\n\r\n<html>", "status 200 from a proxy"),
        (b'HTTP/1.1 502 X\r\n\r\n{"message":"x"}', "status 502 from a proxy"),
        (OK + b"content-length: 70\r\n\r\n{", "closed the connection"),
        (OK + b"content-length: 999999999999\r\n\r\n", "larger than"),
        (b"SSH-2.0\r\n", "not HTTP"),
    ],
)
def test_the_cause_is_named(response, cause):
    with pytest.raises(NoAnswer, match=rf"localhost:\d+: .*{cause}"):
        request(response)


def test_a_silent_server_times_out_or_is_overtaken():
    with pytest.raises(NoAnswer, match="timed out"):
        request(None, seconds=0.2)
    assert request(None, OK + b"\r\n{}", hedged=True) == {}
