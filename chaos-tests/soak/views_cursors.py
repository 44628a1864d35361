"""Follows every cursor and stream of the API while the state changes."""

import re
import secrets
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from age_groups import LONG_SESSION_MS, SESSION_LOST, SHORT_SESSION_MS, Client, for_each
from cluster import ROOT, Cluster, wait_until
from exhaust import Answer
from views_readers import (
    FIRST_KEY,
    GROUP,
    GROUP_PATH,
    LAST_KEY,
    SHARDS,
    BackupReader,
    EventReader,
    HistoryReader,
    PageReader,
    Reader,
    RoutesReader,
)

WRITERS, ROUNDS = 4, 20
PAGED_PATH = "/v1/groups/paged"
# The keys of the group `paged` that no writer changes.
KEYS = [f"k{n:02}" for n in range(ROUNDS * 2)]
SUSPENDED_KEYS = KEYS[::2]
REMOVED_KEYS = [f"{key}-removed" for key in KEYS]
# The groups and topics that no writer changes. A page has 1,000.
NAMES = [f"n{n:04}" for n in range(1_050)]


def choose_names(writer: int, turn: int) -> tuple[str, str]:
    """A key, and a name for a group and a topic. They sort between the unchanged ones."""
    return f"{KEYS[turn * 2]}-{writer}", f"{NAMES[turn * 55]}-{writer}"


def is_kept(turn: int) -> bool:
    """Whether a writer keeps what it adds in this round. Otherwise, the next round removes it."""
    return turn % 2 == 1


def create_group_and_topic(client: Client, name: str) -> None:
    client.call("PUT", f"/v1/topics/{name}", {"partitions": 1})
    client.call("PUT", f"/v1/groups/{name}/keys", {"keys": ["only"]})


def add_key(client: Client, key: str) -> None:
    client.call("PATCH", f"{GROUP_PATH}/keys", {"add": [{"key": key}]})


def set_session(client: Client, session_ms: int) -> None:
    settings = {"consumer.session.timeout.ms": session_ms, "consumer.heartbeat.interval.ms": 500}
    client.call("PATCH", f"{GROUP_PATH}/config", settings | {"consumer.assignment.interval.ms": 0})


def create_state(cluster: Cluster, client: Client) -> None:
    client.call("POST", "/v1/upgrade/finish")
    client.call("PUT", "/v1/topics/orders", {"partitions": 4})
    client.call("PUT", f"{GROUP_PATH}/keys", {"keys": [f"tenant{n}" for n in range(8)]})
    set_session(client, SHORT_SESSION_MS)
    client.call("PUT", f"{PAGED_PATH}/keys", {"keys": KEYS + REMOVED_KEYS})
    client.call("PATCH", f"{PAGED_PATH}/keys", {"suspend": SUSPENDED_KEYS, "remove": REMOVED_KEYS})
    for_each(NAMES, lambda name: create_group_and_topic(client, name))

    def is_replicated() -> bool:
        paths = ["/v1/groups?prefix=n", "/v1/topics?prefix=n"]
        paths += [f"{path}1" for path in paths]
        lists = ["".join(node.call(path) for path in paths) for node in cluster.nodes]
        return all(text.count(f'"{name}"') >= 2 for text in lists for name in NAMES)

    wait_until("every node lists the groups and topics", is_replicated)


def create_readers(cluster: Cluster) -> list[Reader]:
    kept: list[tuple[str, str]] = []
    removed_keys: list[str] = []
    for writer in range(WRITERS):
        kept += [choose_names(writer, turn) for turn in range(ROUNDS) if is_kept(turn)]
        removed_keys += [choose_names(writer, t)[0] for t in range(ROUNDS) if not is_kept(t)]
    keys, names = [key for key, _ in kept], [name for _, name in kept]
    lists = [
        (f"{PAGED_PATH}/keys?limit=7", "key", KEYS, keys),
        (f"{PAGED_PATH}/keys?limit=7&suspended=true", "key", SUSPENDED_KEYS, keys),
        (f"{PAGED_PATH}/removed-keys?limit=7", "key", REMOVED_KEYS, removed_keys),
        ("/v1/groups?prefix=n", "group", NAMES, names),
        ("/v1/topics?prefix=n", "topic", NAMES, names),
    ]
    history_queries = ["", "?key=tenant1", "?partition=orders:1", "?member=w0-3"]
    route_queries = ["", "?key=tenant1", "?topic=orders"]
    return [
        *(HistoryReader(cluster, f"{GROUP_PATH}/history{query}") for query in history_queries),
        *(RoutesReader(cluster, f"{GROUP_PATH}/routes{query}") for query in route_queries),
        *(PageReader(cluster, *arguments) for arguments in lists),
        EventReader(cluster, "/v1/events", uses_header=True),
        EventReader(cluster, f"/v1/events?group={GROUP}", uses_header=False),
        BackupReader(cluster, NAMES),
    ]


def assert_complete(readers: list[Reader]) -> None:
    """Fails unless each operation that the reference gives a cursor or a stream has a reader."""
    reference = (ROOT / "docs/reference/http.md").read_text()
    sections = re.findall(r"^### `GET (\S+)`$(.*?)(?=^##)", reference, re.MULTILINE | re.DOTALL)
    signs = ("| `page` | query", "| `since` | query", "event stream", "Each line is a JSON object")
    documented = {path for path, text in sections if any(sign in text for sign in signs)}
    paths = [reader.path.partition("?")[0] for reader in readers]
    followed = {re.sub(r"^/v1/groups/[^/]+", "/v1/groups/{group}", path) for path in paths}
    assert documented == followed, f"the readers and http.md differ in {documented ^ followed}"


def build_join() -> Answer:
    return {
        "member_epoch": 0,
        "incarnation": secrets.token_hex(16),
        "keys": True,
        "subscribed_topics": ["orders"],
    }


def change_lists(client: Client, writer: int, turn: int) -> None:
    key, name = choose_names(writer, turn)
    client.call("PATCH", f"{PAGED_PATH}/keys", {"add": [{"key": key}], "suspend": [key]})
    create_group_and_topic(client, name)
    if turn > 0 and not is_kept(turn - 1):
        key, name = choose_names(writer, turn - 1)
        client.call("PATCH", f"{PAGED_PATH}/keys", {"remove": [key]})
        client.call("DELETE", f"/v1/topics/{name}")
        client.call("DELETE", f"/v1/groups/{name}?keys=true")


def change_group(client: Client, writer: int, turn: int) -> None:
    """A member joins, a key comes or goes, and the member leaves or is removed."""
    member, join = f"{GROUP_PATH}/members/w{writer}-{turn}", build_join()
    revision = client.call("POST", f"{member}/heartbeat", join)["assignment_revision"]
    if turn % 2 == 0:
        add_key(client, f"extra{writer}")
    else:
        client.call("PATCH", f"{GROUP_PATH}/keys", {"remove": [f"extra{writer}"]})
    leave = f"incarnation={join['incarnation']}&assignment_revision={revision}"
    query = "force=true" if turn % 7 == 3 else leave
    # On a busy machine, the short session can expire first.
    client.call("DELETE", f"{member}?{query}", allowed=SESSION_LOST)


def write_changes(client: Client, writer: int, barrier: threading.Barrier) -> None:
    try:
        for turn in range(ROUNDS):
            change_lists(client, writer, turn)
            # Changes that arrive together share a revision, which a cursor must not split.
            barrier.wait()
            change_group(client, writer, turn)
    except threading.BrokenBarrierError:
        return  # Another writer has failed, and reports why.
    except BaseException:
        barrier.abort()
        raise


def settle_group(client: Client) -> None:
    """Leaves the group with one lasting member, so that the final routes have owners."""

    def is_free() -> bool:
        partitions = client.call("GET", f"{GROUP_PATH}/assignment")["partitions"]
        return all(partition["state"] == "free" for partition in partitions)

    wait_until("the holds of removed members end", is_free)
    set_session(client, LONG_SESSION_MS)
    client.call("POST", f"{GROUP_PATH}/members/survivor/heartbeat", build_join())


def sweep_cursors(folder: Path) -> None:
    cluster = Cluster(folder, {"shards": str(SHARDS)}).start()
    client = Client(cluster)
    create_state(cluster, client)
    readers = create_readers(cluster)
    assert_complete(readers)

    done, barrier = threading.Event(), threading.Barrier(WRITERS)
    pool = ThreadPoolExecutor(len(readers))
    try:
        results = {reader.name: pool.submit(reader.follow, done) for reader in readers}
        add_key(client, FIRST_KEY)
        for_each(range(WRITERS), lambda writer: write_changes(client, writer, barrier))
        settle_group(client)
        add_key(client, LAST_KEY)
    finally:
        done.set()
        pool.shutdown(wait=False)

    for name, result in results.items():
        error = result.exception()
        print(f"{name}: {f'WRONG: {error!r}' if error else result.result()}", flush=True)
    failed = [name for name, result in results.items() if result.exception()]
    assert not failed, f"these readers failed: {', '.join(failed)}"
