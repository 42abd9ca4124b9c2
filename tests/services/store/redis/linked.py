"""The Redis servers of three datacenters, on links whose messages a test delivers or loses."""

from collections import deque
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

from services.store.redis.conversation import Talk
from services.store.redis.fake_router import FakeRouter

from ringleader.services.store.redis.cluster_info import NodeView
from ringleader.services.store.redis.peering import Peering
from ringleader.services.store.redis.state import NodeHooks

EU, US, AP = NAMES = "eu-1", "us-1", "ap-1"


class Node:
    """One life of a node, which also stands for its `Peers`. Its host is its name."""

    def __init__(self, net, name, life):
        self.net, self.name, self.life = net, name, life
        self.names = tuple(it for it in NAMES if it != name)
        self.queued, self.is_draining, self.connections = 0, False, {}
        #: The nodes on whose links `queued` bytes wait.
        self.slow = self.names
        router = self.router = FakeRouter(deferred=True)
        router.name, router.dc, router.leader_dcs = name, name[:2], ("eu", "us")
        router.nodes = self.views
        router.clock = SimpleNamespace(now_s=lambda: net.now_s)
        self.state = Talk(router, node=NodeHooks(links=self), clock_s=lambda: net.now_s).state
        self.state.sessions.clear()
        router.receivers = self.state.presence.receivers
        self.peering = Peering(self.state, self.connections, self)

    def views(self):
        views = (NodeView(it, it, it, 6379, it[:2]) for it in NAMES)
        return tuple(
            replace(it, alive=it.name == self.name or self.answers(it.name)) for it in views
        )

    def connected(self, name):
        return frozenset((self.name, name)) not in self.net.cuts

    answers = connected

    def draining(self, name):
        return self.net[name].is_draining

    def incarnation(self, name):
        return self.net[name].life

    def counters(self, name):
        return SimpleNamespace(connects=0)

    def queued_bytes(self, name, prefix):
        return self.queued * (name in self.slow)

    def send_data(self, name, data):
        if self.connected(name):
            self.net.wire.append((self.name, name, data))
        return self.connected(name)


class Net(dict):
    def __init__(self):
        self.now_s, self.cuts, self.wire, self.sent = 1000.0, set(), deque(), []
        self.update({name: Node(self, name, 1) for name in NAMES})
        self.wait(0.1)

    def deliver(self):
        while self.wire:
            self.sent.append(self.wire.popleft())
            sender, receiver, data = self.sent[-1]
            if self[sender].connected(receiver):
                self[receiver].peering.receive(sender, data)

    def wait(self, seconds):
        for _ in range(round(10 * seconds)):
            self.now_s += 0.1
            for node in self.values():
                node.peering.poll()
            self.deliver()

    def cut(self, name, *others):
        self.cuts |= {frozenset((name, it)) for it in others or self[name].names}
        self._changed(name, others)

    def _changed(self, name, others):
        for each in (name, *(others or self[name].names)):
            self[each].peering.link_changed()
        self.wait(0.1)

    def heal(self, name, *others):
        self.cuts -= {frozenset((name, it)) for it in others or self[name].names}
        for node in self.values():
            node.counters = partial(lambda at, name: SimpleNamespace(connects=at), self.now_s)
        self._changed(name, others)

    def stop(self, name):
        self[name].is_draining = True
        self[name].router.cut_off.add(0)
        self.wait(0.1)
        self.cut(name)

    def start(self, name, *others):
        self[name] = Node(self, name, self[name].life + 1)
        self[name].peering.poll()
        self.heal(name, *others)

    def client(self, name, *lines, host="app"):
        """Return a client that has sent these commands. `moved` is set if it is sent home."""
        node = self[name]
        talk = Talk(node.router, state=node.state)
        talk.session.address = f"{host}:{talk.session.id}"
        talk.uses_sentinel, talk.moved = False, None
        talk.close_gracefully = partial(setattr, talk, "moved")
        node.connections[talk.session.id] = talk
        for line in lines:
            self.ask(talk, line)
        return talk

    def ask(self, talk, line):
        talk = self.client(talk, host="operator") if isinstance(talk, str) else talk
        talk.send(*line.split())
        replies = talk.read() + talk.commit()
        self.deliver()
        return (replies + talk.commit())[-1]


def messages(talk):
    return [reply[-1] for reply in talk.read()]
