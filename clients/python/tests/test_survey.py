"""How a client chooses its cluster. The scenarios cover members."""

import json
import time
from itertools import permutations
from pathlib import Path

import pytest
from ingress import Ingress
from network import Node

import baton_client as baton
from baton_client._access import Access, Server
from baton_client._identity import Identity
from baton_client._survey import GRACE, Answer, NoCluster, Survey, judge
from baton_client._tasks import NEVER

VECTORS = Path(__file__).parents[2] / "vectors" / "cluster-choice.jsonl"
SERVERS = [Server.parse(host, False) for host in "vwxyz"]
A, B = Answer("named", "a"), Answer("named", "b")


def test_the_verdicts_are_as_pinned_in_every_order():
    cases = [json.loads(line) for line in VECTORS.read_text().splitlines()]
    assert cases
    for case in cases:
        for order in set(permutations(case["answers"])):
            answers = [{"a": A, "b": B}.get(word) or Answer(word) for word in order]
            assert judge(answers) == case["verdict"], order


def test_the_grace_period_begins_when_half_agree():
    survey = Survey(SERVERS)
    survey.record(SERVERS[0], A, 1)
    survey.record(SERVERS[1], A, 2)
    assert survey.ends_at == NEVER
    survey.record(SERVERS[2], A, 3)
    survey.record(SERVERS[3], A, 4)
    with pytest.raises(NoCluster):
        survey.conclude(2 + GRACE)
    assert survey.conclude(3 + GRACE) == "a"


def test_a_late_dissenter_ends_the_grace_period_and_all_addresses_are_named():
    survey = Survey(SERVERS[:4])
    for now, answer in enumerate([A, A, B]):
        survey.record(SERVERS[now], answer, now)
    assert survey.ends_at == 2 + GRACE
    survey.record(SERVERS[3], Answer("failed", "refused"), 3)
    with pytest.raises(NoCluster) as refusal:
        survey.conclude(3 + GRACE)
    assert str(refusal.value) == (
        "cannot choose a cluster: v:7600 names cluster a; w:7600 names cluster a; x:7600 names "
        "cluster b; y:7600 does not respond (refused). At least half of the addresses must name "
        "one cluster, and none another: correct the addresses, or set BATON_CLUSTER"
    )


def test_the_first_choice_stands_for_all_clients_of_one_owner():
    access = Access(["127.0.0.1:1", "127.0.0.1:2"])
    first, second, third = (Identity(access) for _ in range(3))
    assert first.needs_survey() and second.needs_survey()
    first.choose("a")
    first.choose("b")
    second.choose("b")
    assert not third.needs_survey()
    assert [first.cluster, second.cluster, third.cluster] == ["a"] * 3


def node(fault, cluster=None):
    stand_in = Node(None, "127.0.0.1", 0)
    stand_in.fault, stand_in.cluster = fault, cluster
    return stand_in


def test_a_call_fails_with_the_findings_and_sends_nothing():
    with node("isolated", "a") as a, node("isolated", "b") as b:
        servers = [a.address, b.address]
        text = f"^cannot choose a cluster: {a.address} names cluster a; {b.address} names cluster b"
        with pytest.raises(baton.NoAnswer, match=text):
            baton.Keys("g", servers=servers).add("acme", timeout=2)
        with baton.Router("g", servers=servers) as router:
            with pytest.raises(baton.NoAnswer, match=text):
                router.address("acme", timeout=2)
        assert a.asked_at == b.asked_at == [0]


def test_a_survey_ends_with_its_call(monkeypatch):
    monkeypatch.setattr("baton_client._http.SURVEY_SECONDS", 600)
    with node("silent") as a, node("silent") as b:
        began = time.monotonic()
        with pytest.raises(baton.NoAnswer, match=r"does not respond \(timed out\)"):
            baton.Keys("g", servers=[a.address, b.address]).add("acme", timeout=0.2)
        assert time.monotonic() - began < 30


def test_a_call_succeeds_when_a_later_survey_does(server):
    with Ingress(server.address) as a, Ingress(server.address) as b:
        # Each answers the first survey itself, without naming a cluster.
        a.pages["GET"], b.pages["GET"] = [(200, "{}")], [(200, "{}")]
        assert baton.Keys("later-survey", servers=[a.url, b.url]).add("acme").count == 1
        assert not a.pages["GET"] and not b.pages["GET"]
