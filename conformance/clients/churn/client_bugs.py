"""Findings that do not fail a run. Add a rule only for a bug that control groups show too."""

from group import Group
from judge import Finding

# A fetch takes up to 0.5 s, plus a slow link and a slow Metadata request before it.
LATE_FETCH_S = 5
# After a connection fails, the client retries the same fetch 30 times, once a second.
RETRIED_FETCH_S = 35
# A rejoin can wait for the 30 s session of a member that has vanished.
REJOIN_S = 40


def match_client_bug(group: Group, finding: Finding) -> str | None:
    """Returns the name of the rule that covers the finding."""
    read, client = finding.read, group.case.client
    # If its connection closes during an offset read and its assignment has changed meanwhile, the
    # client never asks again. It cannot complete its next rebalance, and keeps its partitions.
    is_stuck = group.case.fault == "reads-cut" and group.awaiting_offsets - group.closed
    if client == "librdkafka" and is_stuck and finding.kind in ("stall", "overlap"):
        return "librdkafka-abandoned-read"
    # After NOT_COORDINATOR, the client rejoins and reads its offsets again without a pause.
    if (client, group.case.fault, finding.kind) == ("kafkajs", "reads-misdirected", "spin"):
        return "kafkajs-rejoin-without-pause"
    if not read:
        return None
    if finding.kind != "stray read":
        # If the client gains a partition during a Metadata request, it fetches from its fallback
        # offset, without waiting for the committed one.
        assigned = group.history.assigned_at(read)
        knows_offset = any(assigned < at < read.at for at in group.positions.successes[read.member])
        is_early = read.at - assigned < LATE_FETCH_S and not knows_offset
        return "platformatic-early-fetch" if client == "platformatic-kafka" and is_early else None
    # The client delivers the records of a fetch that started before the revocation. With the
    # consumer protocol, control groups do so too, but their next owner starts too late to collide.
    limit = RETRIED_FETCH_S if group.case.fault.endswith(("restarts", "cuts")) else LATE_FETCH_S
    if client == "platformatic-kafka" and finding.seconds < limit:
        return "platformatic-late-fetch"
    # With the classic protocol, it also keeps fetching until it has rejoined.
    if (client, group.case.protocol) == ("platformatic-kafka", "classic"):
        return "platformatic-fetch-during-rejoin" if finding.seconds < REJOIN_S else None
    # If its connection closes while it rejoins, the client fetches its previous partitions.
    since_disconnects = [read.at - at for at, member in group.disconnects if member == read.member]
    if client == "kafkajs" and any(0 < s < finding.seconds < REJOIN_S for s in since_disconnects):
        return "kafkajs-interrupted-rejoin"
    return None
