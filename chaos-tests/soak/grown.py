"""Upgrades a cluster that has grown under a version without a history budget.

The cluster must open whole within 900 MiB, and trim its history only after three days.
`cargo xtask soak grown` runs this script with release builds.
"""

import json
import signal

from age_groups import Group, History, for_each, pass_month
from age_sweep import RECORDS_MAX, Sweep, create_parser, find_binary, stored_mib
from cluster import Node
from exhaust import peak_mib

PEAK_LIMIT_MIB = 900
# state/ and the snapshots exceed this size before the upgrade, and end below it.
STORED_MIB = 1_000
MONTHS_MIN, MONTHS_MAX = 12, 36
WARNING = "history exceeds its budget"


class Upgrade:
    def __init__(self, sweep: Sweep, old: str) -> None:
        self.sweep, self.nodes, self.old = sweep, sweep.cluster.nodes, old
        self.large = sweep.add_groups("large", 2, sweep.scaled(10_000), deployments=3)
        sweep.add_groups("small", sweep.scaled(48), keys=200, deployments=14)
        self.stored_limit_mib = round(STORED_MIB * sweep.node_scale)
        # What the old version has returned, by group and query.
        self.before: dict[tuple[Group, str], History] = {}

    def run(self) -> None:
        for node in self.nodes:
            node.binary = self.old
        self.sweep.start(*self.nodes)
        with self.sweep.step("grow"):
            self.grow()
        assert self.before, "there is no grown cluster to upgrade"
        for step in (
            self.upgrade_all_nodes,
            self.check_nothing_is_lost,
            self.check_warning,
            self.check_export,
            self.let_three_days_pass,
            self.restart_each_node,
            self.sweep.check_state,
            self.sweep.check_trimmed_histories,
            self.check_quiet_groups,
        ):
            with self.sweep.step(step.__name__.replace("_", " ")):
                step()

    def grow(self) -> None:
        sweep = self.sweep
        for_each(sweep.groups, Group.create)
        for month in range(1, MONTHS_MAX + 1):
            pass_month(sweep.groups)
            stored = min(map(stored_mib, self.nodes))
            print(f"month {month}: each node stores at least {stored} MiB", flush=True)
            has_grown = stored > self.stored_limit_mib or not sweep.fills_budget
            if month >= MONTHS_MIN and has_grown:
                break
        sweep.check(has_grown, f"the cluster outgrows {self.stored_limit_mib} MiB", f"{stored} MiB")
        # A read lists only the newest 100,000 moves. A read for one key reaches older records.
        reads = [(group, "") for group in sweep.groups]
        reads += [(group, f"?key={group.keys[0]}") for group in self.large]
        self.before = {(group, query): group.read_history(query) for group, query in reads}

    def restart(self, node: Node, what: str) -> None:
        """Only the quiet groups change, because a new record can displace a busy group's oldest."""
        self.sweep.stop(node, how=signal.SIGTERM)
        for_each(self.sweep.quiet, Group.deploy)
        seconds = self.sweep.start(node)
        self.sweep.wait_until_healthy()
        sizes = f"a peak of {peak_mib(node)} MiB, {stored_mib(node)} MiB stored"
        print(f"node {node.number} {what} in {seconds:.1f} s: {sizes}", flush=True)

    def upgrade_all_nodes(self) -> None:
        for node in self.nodes:
            self.sweep.stop(node, how=signal.SIGTERM)
            node.binary = self.sweep.baton
        seconds = self.sweep.start(*self.nodes)
        self.sweep.wait_until_healthy()
        print(f"upgraded in {seconds:.1f} s: peaks of {list(map(peak_mib, self.nodes))} MiB")

    def check_nothing_is_lost(self) -> None:
        self.sweep.check_state()
        for (group, query), before in self.before.items():
            now = group.read_history(query) if query else self.sweep.check_history(group)
            self.check_records(group, before, now)
            if not query:
                is_whole = group.has_first_record(now) or len(now.records) >= RECORDS_MAX
                self.sweep.check(is_whole, "a read returns every kept record", group.name)

    def check_records(self, group: Group, before: History, now: History) -> None:
        """The records must keep their order. The new version may return more of them."""
        remaining = iter(now.records)
        lost = next((record for record in before.records if record not in remaining), None)
        self.sweep.check(lost is None, "history records are unchanged", f"{group.name}: {lost}")

    def check_warning(self) -> None:
        for node in self.nodes if self.sweep.fills_budget else []:
            lines = node.log.read_text().splitlines()
            has_warned = any("WARN" in line and WARNING in line for line in lines)
            self.sweep.check(has_warned, f"the log warns: {WARNING}", f"node {node.number}")

    def check_export(self) -> None:
        """The command of the upgrade notes returns every record with its lists."""
        group = self.large[0]
        printed = self.sweep.operate(f"group history {group.name} --full -o json")
        records = json.loads(printed)["records"]
        print(f"exported {sum(len(record['moved']) for record in records)} moves", flush=True)
        expected = [record.revision for record in group.read_history().records]
        complete = [record["revision"] for record in records if not record.get("incomplete")]
        self.sweep.check(complete == expected, "an export is complete", group.name)

    def let_three_days_pass(self) -> None:
        for node in self.nodes:
            path = node.data / "upgrade.json"
            path.write_text(
                json.dumps(json.loads(path.read_text()) | {"keeps_history_until_ms": 0})
            )
            self.restart(node, "restarted")
        self.sweep.wait_until_trimmed()

    def restart_each_node(self) -> None:
        for node in self.nodes:
            self.restart(node, "restarted")
        for node in self.nodes:
            what = "state/ with the snapshots"
            self.sweep.check_below(what, node, stored_mib(node), self.stored_limit_mib)

    def check_quiet_groups(self) -> None:
        for group in self.sweep.quiet:
            self.check_records(group, self.before[group, ""], group.read_history())


def main() -> None:
    parser = create_parser(__doc__)
    parser.add_argument("--old", type=find_binary, required=True, help="a binary of level 6")
    arguments = parser.parse_args()
    sweep = Sweep(arguments, PEAK_LIMIT_MIB)
    sweep.run(Upgrade(sweep, arguments.old).run)


if __name__ == "__main__":
    main()
