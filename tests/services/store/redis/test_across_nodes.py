"""Three nodes count subscribers and clients as one Redis, and close only who has missed a
message."""

from __future__ import annotations

import random

import pytest
from services.store.redis.linked import AP, EU, NAMES, US, Net, messages

from ringleader import limits
from ringleader.services.store.redis import broadcast


@pytest.fixture
def net():
    return Net()


def test_counts_cover_all_nodes_and_publish_waits_for_none(net):
    for name in NAMES:
        net.client(name, f"SUBSCRIBE c {name}", "PSUBSCRIBE c*")
    assert net.client(EU).line("PUBLISH c m") == 6
    assert net.ask(US, "PUBSUB NUMSUB c ap-1 x") == [b"c", 3, b"ap-1", 1, b"x", 0]
    assert sorted(net.ask(US, "PUBSUB CHANNELS *-1")) == [b"ap-1", b"eu-1", b"us-1"]
    assert net.ask(US, "PUBSUB NUMPAT") == 1
    assert net.ask(net.client(US, "MULTI", "PUBSUB NUMSUB c", "PUBLISH c m"), "EXEC") == [
        [b"c", 3],
        6,
    ]
    net.cut(AP)
    assert net.ask(EU, "PUBSUB NUMSUB c") == [b"c", 2]
    net.heal(AP)
    assert net.ask(EU, "PUBLISH c m") == 6
    net.cut(AP)
    net.start(AP)
    assert [net.ask(name, "PUBLISH c m") for name in NAMES] == [4, 4, 4]


def test_a_cluster_client_that_adds_up_all_masters_counts_each_subscriber_once(net):
    net.client(US, "SUBSCRIBE c")
    talks = [net.client(name) for name in NAMES]
    for talk in talks[1:]:
        talk.session.is_on_second_port = True
    assert sum(net.ask(talk, "PUBSUB NUMSUB c")[1] for talk in talks) == 1


@pytest.mark.parametrize("count", [10, 1000, 100_000])
def test_pubsub_shows_every_subscription_that_was_confirmed_before(net, count):
    net[AP].queued = limits.PUBSUB_PEER_BYTES_MAX
    for half in range(2):
        net.client(AP).send("SUBSCRIBE", *range(half, count, 2))
    talk = net.client(EU)
    talk.send("PUBSUB", "CHANNELS")
    net.wait(0.2)
    assert talk.commit() == []
    net[AP].queued = 0
    net.wait(0.1)
    assert sorted(map(int, talk.commit()[0])) == list(range(count))


def test_a_query_does_not_wait_for_a_node_that_has_gone(net):
    net.client(US, "SUBSCRIBE c")
    talk = net.client(EU)
    talk.send("PUBSUB", "NUMSUB", "c")
    net.cut(AP)
    assert talk.commit() == [[b"c", 1]]


def test_clients_are_listed_and_killed_on_all_nodes(net):
    workers = [net.client(name, "CLIENT SETNAME worker") for name in NAMES]
    ids = [it.line("CLIENT ID") for it in workers]
    assert net.ask(EU, "CLIENT LIST").count(b" name=worker ") == len(set(ids)) == 3
    assert net.ask(EU, f"CLIENT LIST ID {ids[2]}").startswith(b"id=%d " % ids[2])
    assert net.ask(EU, "CLIENT KILL TYPE normal MAXAGE x").startswith("ERR")
    assert net.ask(EU, f"CLIENT KILL ID {ids[2]}") == 1
    assert net.ask(EU, f"CLIENT KILL {workers[1].session.address}") == b"OK"
    assert [it.session.closing for it in workers] == [False, True, True]


@pytest.mark.parametrize("fault", [Net.stop, Net.cut])
def test_the_restart_of_another_node_closes_no_subscriber(net, fault):
    talk = net.client(EU, "SUBSCRIBE c")
    for text in "12":
        net.client(AP, "MULTI", "SET k v", f"PUBLISH c {text}", "EXEC")
        fault(net, AP)
        net[EU].peering.link_broke()
        net.start(AP)
    assert (messages(talk), talk.session.closing) == ([b"1", b"2"], False)


@pytest.mark.parametrize("cause", ["broken", "in flight", "full"])
def test_only_those_who_have_missed_a_message_are_closed(net, cause):
    missed = [net.client(EU, it) for it in ("SUBSCRIBE c", "PSUBSCRIBE c*")]
    others = [net.client(EU, it) for it in ("SUBSCRIBE d", "PSUBSCRIBE d*")]
    net.ask(AP, "PUBLISH d before")
    if cause == "broken":
        net.cut(AP)
    net[AP].queued = limits.PUBSUB_PEER_BYTES_MAX * (cause == "full")
    net.client(AP).line("PUBLISH c lost")
    net[AP].queued = 0
    if cause == "in flight":
        net.cut(AP)
    net.now_s += 1
    others.append(net.client(EU, "SUBSCRIBE c"))
    if cause != "full":
        net.heal(AP)
    net.ask(AP, "PUBLISH c next")
    assert [it.session.closing for it in missed + others] == [True] * 2 + [False] * 3
    assert [messages(it) for it in others] == [[b"before"], [b"before"], [b"next"]]


def test_all_are_closed_if_the_sender_has_forgotten_a_channel(net, monkeypatch):
    monkeypatch.setattr(broadcast, "PUBSUB_SUMMARY_CHANNELS_MAX", 2)
    talk, events = net.client(EU, "SUBSCRIBE a"), net.client(EU, "SUBSCRIBE +sdown")
    net.cut(AP)
    net.client(AP, "PUBLISH a 1", "PUBLISH b 1", "PUBLISH c 1")
    net.heal(AP)
    assert (talk.session.closing, events.session.closing) == (True, False)


def test_a_node_that_dies_between_a_commit_and_its_message_closes_those_who_await_it(net):
    waiter, worker = net.client(EU, "SUBSCRIBE result"), net.client(EU, "SUBSCRIBE control")
    net.client(AP, "MULTI", "SET result 1", "PUBLISH result 1").send("EXEC")
    net.wait(0.1)
    assert not waiter.session.closing
    net.cut(AP)
    assert (waiter.session.closing, worker.session.closing) == (True, False)


def test_what_is_sent_again_after_a_switch_of_the_connection_is_skipped(net):
    talk = net.client(EU, "SUBSCRIBE c")
    net.client(AP, "CLIENT KILL ADDR victim:1", "PUBLISH c 1", "SUBSCRIBE c", "UNSUBSCRIBE c")
    talk.session.address = "victim:1"
    net.wire += net.sent[:-2]
    net.deliver()
    assert (messages(talk), net.ask(EU, "PUBLISH c 2")) == ([b"1"], 1)


def test_during_an_upgrade_only_the_released_messages_are_sent():
    net = Net(level=7)
    talk = net.client(EU, "SUBSCRIBE c")
    assert net.ask(AP, "PUBLISH c m") == 0
    assert {data for *_, data in net.sent} == {b"p" + bytes(8), b"p\1\0\0\0\0\0\0\0\1\0\0\0cm"}
    net.stop(AP)
    net[EU].peering.link_broke()
    net.start(AP)
    assert (messages(talk), talk.session.closing) == ([b"m"], False)
    net[AP].queued = limits.PUBSUB_PEER_BYTES_MAX
    net.ask(AP, "PUBLISH c lost")
    net.wait(0.1)
    assert talk.session.closing
    talk = net.client(EU, "SUBSCRIBE c")
    net.cut(AP)
    net[EU].peering.link_broke()
    assert talk.session.closing


def test_damaged_messages_of_a_node_raise_nothing(net):
    net.client(
        AP, "SENTINEL MASTERS", "PUBLISH c m", "CLIENT LIST ID 1", "CLIENT KILL ID 1 SKIPME no"
    )
    net.client(AP, "PSUBSCRIBE [a-c]*")
    net.wait(1)
    net.heal(AP)
    rng, samples = random.Random(1), sorted({data for *_, data in net.sent})
    for _ in range(3000):
        if not net[EU].state.pubsub.subscribers:
            net.client(EU, "SUBSCRIBE c")
        data = bytearray(rng.choice(samples))
        data[rng.randrange(1, len(data))] = rng.randrange(256)
        net[AP].life += 1
        net[EU].peering.receive(AP, bytes(data[: rng.choice([None, rng.randrange(1, 30)])]))
        net.wire.clear()
    net.heal(AP)
    assert net.ask(EU, "PUBLISH a m") == 1
