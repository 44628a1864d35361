"""Prints the findings, and writes a trace for each group."""

from collections import Counter
from pathlib import Path

from client_bugs import match_client_bug
from group import Group
from servers import BATON, KAFKA

ROWS = ["all", "overlap", "stray read", "stall", "skip", "restart", "rewind", "spin"]


class Report:
    def __init__(self, folder: Path) -> None:
        self.has_failed = False
        self._folder = folder
        self._counts = {BATON: Counter[str](), KAFKA: Counter[str]()}

    def add(self, group: Group) -> None:
        counts, findings = self._counts[group.case.server], group.findings()
        counts["all"] += 1
        if group.has_restarted_member:
            counts[f"{group.case.client}: restarted after a crash"] += 1
        if group.was_interrupted:
            counts[f"{group.case.fault}: hit in progress"] += 1
        if group.case.reset and group.positions.repeats():
            counts["repeated uncommitted records"] += 1
        longest = {
            (f.kind, match_client_bug(group, f)): f
            for f in sorted(findings, key=lambda f: f.seconds)
        }
        for (kind, bug), finding in longest.items():
            counts[f"client bug: {bug}" if bug else kind] += 1
            fails = group.case.server == BATON and not bug
            self.has_failed |= fails
            if not bug:
                label = "FAILED" if fails else "control"
                print(f"  {label}: {group.case.name}: {kind}: {finding.text}")
        lines = [f"{finding.kind}: {finding.text}" for finding in findings]
        lines += [f"{at:.3f} {member:3} {text}" for at, member, text in sorted(group.trace)]
        (self._folder / f"{group.case.name}.trace").write_text("\n".join(lines) + "\n")

    def print_totals(self) -> None:
        baton, kafka = self._counts[BATON], self._counts[KAFKA]
        print(f"{'groups':50} Baton Kafka")
        for row in dict.fromkeys([*ROWS, *sorted(baton + kafka)]):
            print(f"{row:50} {baton[row]:5} {kafka[row]:5}")
