"""A worker reads its own offsets with their metadata, and a whole topic only to clear a backlog."""

from collections.abc import Callable

import pytest

from cluster import Server
from ingress import Ingress
from processes import Process
from testkit import wait_until

KEYS = 50


@pytest.mark.parametrize("refused", ["topic", "key"])
def test_handlers_get_their_offsets_while_one_kind_of_read_is_refused(
    server: Server, worker: Callable[..., Process], name: str, library: str, refused: str
) -> None:
    if (library, refused) == ("rust", "key"):
        pytest.skip("a Rust guard reads only its own offset")
    path = f"/v1/groups/{name}/offsets"
    offsets = [{"key": f"k{number}", "offset": 1_000 * number} for number in range(KEYS)]
    server.set_keys(name, [offset["key"] for offset in offsets])
    wait_until(lambda: server.call("PUT", path, {"offsets": offsets}))
    expected = wait_until(lambda: server.offsets(name))
    with Ingress(server.address) as ingress:
        ingress.refuses_read = lambda read: read.startswith(f"{path}?{refused}=")
        process = worker("offsets", TOPIC="", BATON_SERVERS=ingress.url)
        # Reads that are in flight, or that begin later, are not part of the backlog.
        process.wait_for("committed", KEYS if refused == "topic" else KEYS // 2)
        ingress.refuses_read = lambda _: False
        wait_until(lambda: len(dict(process.events("committed"))) == KEYS)
    # A handler that is retried reads its own commit.
    first_reads = dict(reversed(process.events("committed")))
    assert {int(number): int(offset) for number, offset in first_reads.items()} == expected


def test_metadata_reaches_the_next_owner_until_a_commit_clears_it(
    server: Server, worker: Callable[..., Process], name: str
) -> None:
    server.set_keys(name, ["acme"])
    last = ["0", "2", "page-é"]
    for first in (["0", "none"], last):
        process = worker("cursor", TOPIC="")
        assert process.wait_for("cursor", 3) == [first, ["0", "1"], last]
        process.stop()
