"""The wait of a node's clients for a database that is not open yet."""

from unittest.mock import Mock

import msgspec

from ringleader.limits import DATABASE_OPEN_SECONDS
from ringleader.runtime.membership.planner.requests import AdminEnvelope, AdminReply, OpenDatabase
from ringleader.services.store.catalog import DatabaseCatalog


class Node:
    def __init__(self):
        self.opened, self.asked, self.heard, self.now_s = set(), [], [], 0.0
        runtime = Mock(ask_coordinator=self.ask)
        runtime.router.shard_of_database, runtime.clock.now_s = self.opened, lambda: self.now_s
        self.soon = []
        runtime.loop.call_soon = self.soon.append
        self.catalog = DatabaseCatalog(runtime)

    def ask(self, request, respond):
        assert msgspec.msgpack.decode(request, type=AdminEnvelope).request == OpenDatabase(2)
        self.asked.append(respond)

    def use(self, caller):
        self.catalog.open(2, lambda why: self.heard.append((caller, why)))

    def reply(self, *fields):
        self.asked[-1](msgspec.msgpack.encode(AdminReply(*fields)))

    def wait(self, seconds=1.0):
        self.now_s += seconds
        self.catalog.check()
        while self.soon:
            self.soon.pop()()


def test_callers_share_one_request_and_are_answered_in_order():
    node = Node()
    for caller in "abc":
        node.use(caller)
        node.wait()
    node.reply("done")
    node.wait()
    assert (len(node.asked), node.heard) == (1, [])
    node.opened.add(2)
    node.use("d")
    assert not node.heard
    node.wait()
    assert node.heard == [(caller, "") for caller in "abcd"]
    node.catalog.check()
    assert not node.soon


def test_each_caller_has_its_own_deadline_and_hears_the_last_reason():
    node = Node()
    node.use("a")
    node.wait()
    node.reply("later", "eu-2 is down")
    node.use("b")
    node.wait(DATABASE_OPEN_SECONDS - 1)
    ((caller, why),) = node.heard
    assert caller == "a"
    assert "eu-2 is down" in why
    assert len(node.asked) == 2
    node.opened.add(2)
    node.wait(0.5)
    assert node.heard[1:] == [("b", "")]


def test_a_refused_request_is_repeated():
    node = Node()
    node.use("a")
    node.wait()
    node.reply("refused", "too few nodes")
    node.wait()
    assert (len(node.asked), node.heard) == (2, [])
    node.wait(DATABASE_OPEN_SECONDS)
    assert "too few nodes" in node.heard[0][1]


def test_a_read_of_a_missing_database_keeps_the_node_from_idling():
    runtime = Mock()
    runtime.loop.time.return_value = 0.0
    catalog = DatabaseCatalog(runtime)
    catalog.refresh(Mock())
    catalog.check()
    runtime.ask_coordinator.assert_called_once()
    runtime.note_work.assert_called_once()
