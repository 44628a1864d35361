"""Nodes of this version exit beside a node of 0.8, and leave the data as it is.

`cargo xtask soak old-peer` runs this script, with the old server in `OLD_BATON`.
"""

import json
import os
from collections.abc import Callable
from pathlib import Path

from cluster import BATON, Cluster, run_cases, wait_until

OLD_LEVEL = 9


def upgrade(count: int) -> Callable[[Path], None]:
    def case(folder: Path) -> None:
        cluster = Cluster(folder)
        for node in cluster.nodes:
            node.binary = os.environ["OLD_BATON"]
        cluster.start().run("baton topic declare orders --partitions 4")
        upgraded = cluster.nodes[:count]
        for node in upgraded:
            node.end()
            node.binary = BATON
        for node in upgraded:
            node.start()
        for node in upgraded:
            assert node.process and node.process.wait(120) != 0, "the node has not failed"
            assert "runs a version before 0.9" in node.log.read_text(), "the log lacks the reason"

        for node in upgraded:
            node.binary = os.environ["OLD_BATON"]
            node.start()
        cluster.wait_until_ready()
        for node in cluster.nodes:
            assert json.loads(node.call("/v1/cluster"))["feature_level"] == OLD_LEVEL
        wait_until("the topic is there", lambda: "orders" in cluster.run("baton topic list"))

    return case


run_cases({"minority": upgrade(1), "majority": upgrade(2)})
