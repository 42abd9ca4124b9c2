"""Three nodes count subscribers and clients as one Redis, and close only who has missed a
message."""

import random

import pytest
from services.store.redis.linked import AP, EU, NAMES, US, Net, Node, messages

from ringleader import limits
from ringleader.runtime.base.replies import ReplyError
from ringleader.runtime.groups.routing import PENDING
from ringleader.runtime.routing.pending import UNCERTAIN
from ringleader.services.store.redis import broadcast

#: The commands of writes that publish on the channel "c", and whether a node knows that channel.
WRITES = {
    "transaction": (["MULTI", "SET k v", "PUBLISH c m", "EXEC"], True),
    "across shards": (["MULTI", "MSET a 1 b 1 c 1", "PUBLISH c m", "EXEC"], True),
    "script": (["EVAL redis.call('Publish','c','m') 1 k"], False),
    "script as in Redisson": (["EVAL redis.call(ARGV[1],'c','m') 1 k PUBLISH"], False),
    "queued script": (["MULTI", "EVAL redis.call('publish','c','m') 1 k", "EXEC"], False),
}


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


@pytest.mark.soak("100000")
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


@pytest.mark.ci
@pytest.mark.parametrize("fault", [Net.stop, Net.cut])
def test_the_restart_of_another_node_closes_no_subscriber(net, fault):
    talk = net.client(EU, "SUBSCRIBE c")
    sent = [b"%d" % number for number in range(40)]
    for text in map(bytes.decode, sent):
        net.client(AP, "MULTI", "SET k v", f"PUBLISH c {text}", "EXEC")
        fault(net, AP)
        net.start(AP)
    assert (messages(talk), talk.session.closing) == (sent, False)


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


def begin(net, name, write):
    """Send a write that does not commit, and return the waiter for its reply."""
    (*before, last), waiters = WRITES[write][0], []

    def execute(*arguments):
        waiters.append(next(it for it in arguments if hasattr(it, "resolve")))
        return PENDING

    net[name].router.execute = net[name].state.transactions.execute = execute
    talk = net.client(name, *before)
    talk.send(*last.split())
    talk.commit()
    net.wait(0.1)
    return waiters.pop()


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("link", ["whole", "broken"])
def test_a_node_that_dies_during_a_write_closes_those_who_await_its_message(net, write, link):
    waiter, worker = net.client(EU, "SUBSCRIBE c"), net.client(EU, "SUBSCRIBE control")
    if link == "broken":
        net.cut(AP, EU)
    unanswered = begin(net, AP, write)
    assert not waiter.session.closing
    net.cut(AP)
    assert (waiter.session.closing, worker.session.closing) == (True, not WRITES[write][1])
    unanswered.resolve(UNCERTAIN)  # which ends its job


def test_a_node_that_dies_during_a_script_without_messages_closes_nobody(net):
    talk = net.client(EU, "SUBSCRIBE c")
    net.client(AP).send("EVAL", "redis.call('set', KEYS[1], 1)", 1, "k")
    net.wait(0.1)
    net.cut(AP)
    assert not talk.session.closing


def test_a_restart_is_noticed_before_the_old_link_has_broken(net):
    talk = net.client(EU, "SUBSCRIBE c")
    net.cut(AP, US)
    net.client(AP, "MULTI", "SET k v", "PUBLISH c m").send("EXEC")
    net.deliver()
    net[AP] = Node(net, AP, 2)
    net[AP].peering.poll()
    net.deliver()
    assert talk.session.closing


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("error", [UNCERTAIN, ReplyError("CLUSTERDOWN it was not executed")])
def test_a_write_whose_outcome_is_unknown_closes_those_who_await_its_message(write, error):
    net = Net()
    waiters = [net.client(name, "SUBSCRIBE c") for name in NAMES]
    worker = net.client(EU, "SUBSCRIBE control")
    begin(net, AP, write).resolve(error)
    net.wait(0.1)
    is_lost = error is UNCERTAIN
    assert [it.session.closing for it in waiters] == [is_lost] * 3
    assert worker.session.closing == (is_lost and not WRITES[write][1])


@pytest.mark.soak("True-100000", "False-100000")
@pytest.mark.parametrize("count", [10, 1000, 100_000])
@pytest.mark.parametrize("comes_back", [True, False])
def test_a_node_that_has_dropped_a_message_and_dies_does_not_hide_that(net, count, comes_back):
    missed, other = net.client(EU, "SUBSCRIBE c"), net.client(EU, "SUBSCRIBE d")
    witness = net.client(US, "SUBSCRIBE c")
    net.ask(AP, "PUBLISH d before")
    net.cut(AP, EU)
    for number in range(count):
        net[AP].state.pubsub.publish(b"%d" % number, b"m")
    net.ask(AP, "PUBLISH c lost")
    if comes_back:
        net.cut(EU, US)
        net.cut(AP)
        net.start(AP)
        net.ask(AP, "PUBLISH d after")
        net.heal(EU)
    else:
        net.cut(AP)
    is_forgotten = count > limits.PUBSUB_SUMMARY_CHANNELS_MAX
    assert [it.session.closing for it in (missed, other, witness)] == [True, is_forgotten, False]


@pytest.mark.parametrize("arrives", [True, False])
def test_a_message_that_a_third_node_reports_may_still_arrive(net, arrives):
    talk = net.client(EU, "SUBSCRIBE c")
    net.client(AP).line("PUBLISH c m")
    [late] = [it for it in net.wire if it[1] == EU]
    net.wire.remove(late)
    net.deliver()
    net.cut(AP, US)
    assert not talk.session.closing
    net.wire += [late] * arrives
    net.deliver()
    net.cut(AP)
    assert (messages(talk), talk.session.closing) == ([b"m"] * arrives, not arrives)


@pytest.mark.parametrize("queued", [limits.PUBSUB_BEHIND_BYTES + 1, limits.PUBSUB_PEER_BYTES_MAX])
@pytest.mark.parametrize("lines", [["PUBLISH x m"], WRITES["transaction"][0]])
@pytest.mark.parametrize("has_caught_up", [True, False])
def test_a_node_that_dies_while_messages_queue_closes_their_receivers(
    net, queued, lines, has_caught_up
):
    behind, other = net.client(EU, "SUBSCRIBE d"), net.client(US, "SUBSCRIBE d")
    net[AP].queued, net[AP].slow = queued, [EU]
    net.client(AP, *lines)
    net[AP].queued *= not has_caught_up
    net.wait(0.1)
    net.cut(AP)
    assert (behind.session.closing, other.session.closing) == (not has_caught_up, False)


@pytest.mark.parametrize("is_running", [True, False])
def test_the_removal_of_a_running_node_closes_subscribers_as_its_messages_are_ignored(
    net, is_running
):
    talk = net.client(EU, "SUBSCRIBE c")
    if not is_running:
        net.stop(AP)
    net[EU].names = (US,)
    net.cut(AP, EU if is_running else US)
    net.wait(1)
    net.cut(US, EU)
    assert talk.session.closing == is_running


def test_nothing_piles_up_for_a_full_link(net):
    victim, talk = net.client(EU), net.client(AP)
    net[AP].queued = limits.PUBSUB_PEER_BYTES_MAX
    for number in range(1000):
        talk.line(f"SUBSCRIBE {number}"), talk.line("UNSUBSCRIBE")
    talk.send("CLIENT", "KILL", "ID", victim.session.id)
    net.client(EU).send("CLIENT", "LIST")
    net.wait(limits.PRESENCE_QUERY_S_MAX + 1)
    assert talk.commit() == [0]
    net[AP].queued, net.sent = 0, []
    net.wait(0.5)
    assert (net.sent, victim.session.closing) == ([], False)


@pytest.mark.parametrize("keys", ["0", "3 a b c"])
def test_publish_in_a_script_counts_the_subscribers_of_all_nodes(net, keys):
    talks = [net.client(name, "SUBSCRIBE c") for name in NAMES]
    assert net.ask(EU, f"EVAL return(redis.call('publish','c','m')) {keys}") == 3
    assert [messages(it) for it in talks] == [[b"m"]] * 3


def test_what_is_sent_again_after_a_switch_of_the_connection_is_skipped(net):
    talk = net.client(EU, "SUBSCRIBE c")
    net.client(AP, "CLIENT KILL ADDR victim:1", "PUBLISH c 1", "SUBSCRIBE c", "UNSUBSCRIBE c")
    talk.session.address = "victim:1"
    net.wire += net.sent[:-2]
    net.deliver()
    assert (messages(talk), net.ask(EU, "PUBLISH c 2")) == ([b"1"], 1)


@pytest.mark.ci
def test_damaged_messages_of_a_node_raise_nothing(net):
    net.client(
        AP, "SENTINEL MASTERS", "PUBLISH c m", "CLIENT LIST ID 1", "CLIENT KILL ID 1 SKIPME no"
    )
    net.client(AP, "PSUBSCRIBE [a-c]*")
    net.wait(1)
    net.cut(AP, US)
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
