"""How a member reaches its cluster: addresses, the CA and the API token."""

import os
import re
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TypedDict
from urllib.parse import quote, urlsplit

from ._errors import InvalidSetting, MissingFile

DEFAULT_PORT = 7600

type File = str | os.PathLike[str]


class ConnectionOptions(TypedDict, total=False):
    """How a `Member`, a `Router` or `Keys` connects to Baton."""

    servers: str | Sequence[str] | None
    """Addresses of nodes, as `host:port` or URLs. Default: BATON_SERVERS, then 127.0.0.1:7600."""
    ca: File | None
    """A PEM file with the cluster's CA. It enables TLS. Default: BATON_CA."""
    token: str | None
    """The API token. Default: BATON_TOKEN."""
    token_file: File | None
    """A file with the API token, reloaded when it is rejected. Default: BATON_TOKEN_FILE."""
    cluster: str | None
    """Use only the cluster with this id, which `baton cluster` shows. Default: BATON_CLUSTER."""


@dataclass(frozen=True)
class Server:
    """An address that the user has given."""

    host: str
    port: int
    tls: bool
    # Where an ingress serves the API, for example "/baton".
    prefix: str

    @staticmethod
    def parse(address: str, tls: bool) -> Server:
        """Reads `host:port` or a URL. `tls` is for an address without a scheme."""
        text = address.strip()
        invalid = InvalidSetting(
            f"{address!r} is not a valid server address: use host:port or a URL"
        )
        try:
            parts = urlsplit(text if "//" in text else f"//{text}")
            host, port = (parts.hostname or "").encode("idna").decode(), parts.port
        except ValueError as error:
            raise invalid from error
        if parts.scheme not in ("", "http", "https") or not re.fullmatch(r"[!-~]+", host):
            raise invalid
        if parts.username is not None or parts.query:
            raise InvalidSetting(
                f"the address of {host} contains a user name or query, which is not supported: "
                "remove it, and pass an API token in `token` or BATON_TOKEN"
            )
        default = DEFAULT_PORT
        if parts.scheme:
            tls = parts.scheme == "https"
            default = 443 if tls else 80
        # The API's own first segment, as in a URL that was copied from a request.
        prefix = quote(parts.path.rstrip("/").removesuffix("/v1"), "/%")
        return Server(host, port or default, tls, prefix)

    @property
    def netloc(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"


class Access:
    """The settings that are given, and those of the environment for the others."""

    def __init__(
        self,
        servers: str | Sequence[str] | None = None,
        ca: File | None = None,
        token: str | None = None,
        token_file: File | None = None,
        cluster: str | None = None,
    ) -> None:
        self.cluster = _cluster_id(cluster or os.environ.get("BATON_CLUSTER", ""))
        # A member, a router or a `Keys` has several HTTP clients, which share their choice here.
        self.chosen_cluster: str | None = None
        if token and token_file:
            raise InvalidSetting("`token` and `token_file` are both set: use one of them")
        if not token and not token_file:
            token = os.environ.get("BATON_TOKEN", "").strip()
            token_file = None if token else os.environ.get("BATON_TOKEN_FILE")
        # Absolute, because they are read again and the program may change its directory.
        self._token_file = Path(token_file).absolute() if token_file else None
        ca = ca or os.environ.get("BATON_CA")
        self._ca = Path(ca).absolute() if ca else None
        if servers is None:
            servers = os.environ.get("BATON_SERVERS", "").strip() or f"127.0.0.1:{DEFAULT_PORT}"
        if isinstance(servers, str):
            servers = servers.split(",")
        self.servers = [Server.parse(s, self._ca is not None) for s in servers if s.strip()]
        if not self.servers:
            raise InvalidSetting("no server is configured: set `servers` or BATON_SERVERS")
        for file in (self._ca, self._token_file):
            if file is not None and not file.exists():
                raise MissingFile(f"the file {file} does not exist")
        self.token = self._read_token() if self._token_file else _checked(token or "")
        self.tls = self._read_ca() if any(server.tls for server in self.servers) else None

    def reload_token(self) -> None:
        """Picks up a rotated token. A file that is being replaced changes nothing."""
        try:
            self.token = self._read_token() or self.token
        except OSError, ValueError:
            pass

    def reload_ca(self) -> None:
        try:
            if self._ca is not None:
                self.tls = self._read_ca()
        except OSError:
            pass

    def _read_token(self) -> str:
        if self._token_file is None:
            return ""
        # Editors on Windows write a byte order mark, and PowerShell writes UTF-16.
        data = self._token_file.read_bytes()
        encoding = "utf-16" if data.startswith((b"\xff\xfe", b"\xfe\xff")) else "utf-8"
        return _checked(data.decode(encoding, "replace").removeprefix("\ufeff"))

    def _read_ca(self) -> ssl.SSLContext:
        return ssl.create_default_context(cafile=self._ca)


def _cluster_id(text: object) -> str | None:
    if not isinstance(text, str) or not re.fullmatch(r"([0-9a-fA-F]{32})?", text.strip()):
        raise InvalidSetting(
            f"{text!r} is not a cluster id: use the 32 hexadecimal digits that `baton cluster` "
            "shows"
        )
    return text.strip().lower() or None


def _checked(token: str) -> str:
    token = token.strip()
    if not re.fullmatch(r"[ -~]*", token):
        raise InvalidSetting("the API token must be a single line of ASCII characters")
    return token
