"""nginx and HAProxy in front of a node, with their default settings."""

import shutil
import signal
from pathlib import Path

from cluster import skip
from processes import Process
from testkit import accepts, reserve_port, wait_until

NGINX = """
daemon off; pid nginx.pid; error_log stderr;
events {{}}
http {{
  access_log off;
  client_body_temp_path body; proxy_temp_path proxy;
  fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
  server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass http://{node}; {option} }} }}
}}
"""
HAPROXY = """
global
  maxconn 200
listen baton
  mode http
  timeout connect 5s
  timeout client 50s
  timeout server 50s
  {option}
  bind 127.0.0.1:{port}
  server node {node}
"""


class Proxy:
    """`program` is nginx or haproxy. `option` is one more line of its configuration."""

    def __init__(self, program: str, option: str, node: str, folder: Path) -> None:
        path = shutil.which(program) or shutil.which(program, path="/usr/sbin")
        path = path or skip(f"takeover behind {program} is not tested: install it")
        self.port, self.folder, self.starts = reserve_port(), folder, 0
        self.address = f"127.0.0.1:{self.port}"
        file = folder / f"{program}.conf"
        is_nginx = program == "nginx"
        template = NGINX if is_nginx else HAPROXY
        file.write_text(template.format(port=self.port, node=node, option=option))
        self.command = [path, *(["-p", folder, "-c"] if is_nginx else ["-db", "-f"]), file]
        self.start()

    def __enter__(self) -> Proxy:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()

    def start(self) -> None:
        self.starts += 1
        self.process = Process(self.command, self.folder / f"proxy-{self.starts}", {})
        wait_until(self.listens)

    def stop(self) -> None:
        """Closes all connections, to the workers and to the node."""
        self.process.signal(signal.SIGTERM)
        self.process.process.wait(60)

    def listens(self) -> bool:
        assert self.process.process.poll() is None, self.process.log
        return accepts(self.port)
