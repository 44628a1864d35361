"""Spreads a run's groups over faults, clients and protocols."""

import math
from dataclasses import dataclass, replace

import failed_reads
from faults import FAULTS
from group import Case
from servers import BATON, KAFKA

# Two cores can run this many groups and control groups at once.
ROUND_GROUPS, ROUND_CONTROLS = 32, 20


@dataclass
class Setup:
    """What `src/churn.rs` passes as JSON."""

    commands: dict[str, list[str]]
    variants: list[list[str]]
    """Pairs of a client and a protocol."""
    faults: list[str]
    groups: int | None
    seed: int
    control: bool
    kafka_port: int
    node_ports: list[list[int]]
    jar: str
    folder: str


def plan_rounds(setup: Setup) -> list[list[Case]]:
    """Each round has one fault, and its first groups have a twin as their control."""
    if unknown := set(setup.faults) - set(FAULTS):
        raise SystemExit(f"unknown fault {', '.join(unknown)}: choose from {', '.join(FAULTS)}")
    faults = [fault for fault in FAULTS if fault in setup.faults or not setup.faults]
    # Variants that keep partitions during a rebalance come first, and so get the spare groups.
    variants = sorted(setup.variants, key=lambda variant: variant[1] == "classic")
    rounds = []
    for fault in faults:
        # These groups are split between the two values of `auto.offset.reset`.
        resets = ["latest", "earliest"] if fault in failed_reads.FAULTS else [""]
        count = len(variants) if len(resets) > 1 else min(ROUND_GROUPS, 2 * len(variants))
        if setup.groups:
            count = math.ceil(setup.groups / len(faults) / len(resets))
        chosen = [variants[number % len(variants)] for number in range(count)]
        for reset in resets:
            cases = [
                Case(client, protocol, fault, n, BATON, reset)
                for n, (client, protocol) in enumerate(chosen)
            ]
            for first in range(0, count, ROUND_GROUPS):
                tested = cases[first : first + ROUND_GROUPS]
                twins = tested[:ROUND_CONTROLS] if setup.control else []
                rounds.append([replace(case, server=KAFKA) for case in twins] + tested)
    return rounds
