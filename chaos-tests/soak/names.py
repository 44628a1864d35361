"""Nodes with host names while DNS fails, with the system's resolver in a private network.

The names resolve through a private /etc/hosts. An outage empties it, so lookups go to a name server
that is silent or not running. Needs `unshare` and `ip`.
"""

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

from cluster import Cluster, run_cases, wait_until

NAME_SERVER = "127.0.0.53"
# The source address of every connection on loopback.
NEW_HOST = "127.0.0.1"


def replace_file(path: str, folder: Path, text: str) -> Path:
    file = folder / Path(path).name
    file.write_text(text)
    subprocess.run(["mount", "--bind", file, path], check=True)
    return file


def outage(folder: Path) -> None:
    peers = ",".join(f"{n}=node{n}.test:7700" for n in (1, 2, 3))
    cluster = Cluster(folder, {"peers": peers, "secret-file": str(folder / "secret")})
    (folder / "secret").write_text(os.urandom(32).hex())
    (folder / "secret").chmod(0o600)
    names = "".join(f"127.0.1.{n} node{n}.test\n" for n in (1, 2, 3))
    hosts = replace_file("/etc/hosts", folder, names)
    replace_file("/etc/resolv.conf", folder, f"nameserver {NAME_SERVER}\n")
    for node in cluster.nodes:
        node.options["peer"] = f"127.0.1.{node.number}:7700"
    first, _, third = cluster.start().nodes
    stored = [node.data / "hosts.json" for node in cluster.nodes]
    wait_until(
        "the addresses are stored",
        lambda: all(file.exists() and file.read_text().count(".test") == 2 for file in stored),
    )

    print("all nodes restart without DNS", flush=True)
    hosts.write_text("")
    cluster.end()
    cluster.start()

    print("a node moves without DNS", flush=True)
    third.end(signal.SIGKILL)
    wait_until("the log names DNS", lambda: "DNS lookup of node3.test" in first.log.read_text())
    third.options["peer"] = f"{NEW_HOST}:7700"
    third.start()
    cluster.wait_until_ready()

    print("a node moves with DNS", flush=True)
    third.end(signal.SIGKILL)
    hosts.write_text(names.replace("127.0.1.3", "127.0.1.4"))
    third.options["peer"] = "127.0.1.4:7700"
    third.start()
    cluster.wait_until_ready()
    subprocess.run(["umount", "--lazy", "/etc/hosts", "/etc/resolv.conf"], check=True)


def silent(folder: Path) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind((NAME_SERVER, 53))
        outage(folder)


if __name__ == "__main__":
    if "IN_PRIVATE_NETWORK" not in os.environ:
        unshare = ["unshare", "--map-root-user", "--net", "--mount", sys.executable, *sys.argv]
        os.execvpe("unshare", unshare, os.environ | {"IN_PRIVATE_NETWORK": "1"})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    run_cases({"refused": outage, "silent": silent})
