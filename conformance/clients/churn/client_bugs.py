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
    if not read:
        return None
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
