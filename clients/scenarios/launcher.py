"""Starts and stops the servers of all tests and benchmarks in Python."""

import json
import os
import signal
import ssl
import subprocess
import urllib.error
import urllib.request
from collections.abc import Sequence
from pathlib import Path


def clean_environment() -> dict[str, str]:
    """The environment without settings of Baton that the developer has."""
    return {name: value for name, value in os.environ.items() if not name.startswith("BATON_")}


class Launcher:
    """A server's process, which can end and start again. All its output goes to `log`."""

    def __init__(self, binary: str, log: Path) -> None:
        self.binary = binary
        self.log = log
        self.environment: dict[str, str] = {}
        # A program that starts the server, with its arguments.
        self.prefix: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None

    def launch(self, arguments: Sequence[str]) -> None:
        # As a variable, because earlier releases lack the option.
        no_wait = {"BATON_NEW_CLUSTER_WAIT_MS": "0"}
        environment = clean_environment() | no_wait | self.environment
        command = [*self.prefix, self.binary, *arguments]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env=environment)

    def end(self, how: signal.Signals = signal.SIGTERM) -> None:
        if self.process is not None:
            self.process.send_signal(how)
            try:
                self.process.wait(30)
            finally:
                self.process.kill()
                self.process = None

    @property
    def pid(self) -> int:
        assert self.process is not None, "the server is stopped"
        return self.process.pid

    def has_exited(self) -> bool:
        return self.process is None or self.process.poll() is not None


def send(
    url: str,
    method: str,
    body: object = None,
    timeout: int = 5,
    ca: str | None = None,
    token: str | None = None,
) -> tuple[int, str]:
    """Returns the status and the body of the response, or 0 and nothing if there is none."""
    content = None if body is None else json.dumps(body).encode()
    headers = {"content-type": "application/json"}
    if token:
        headers["authorization"] = f"Bearer {token}"
    request = urllib.request.Request(url, content, headers, method=method)
    context = ssl.create_default_context(cafile=ca) if ca else None
    try:
        try:
            response = urllib.request.urlopen(request, timeout=timeout, context=context)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, str(response.read(), "utf-8")
    except OSError:
        return 0, ""
