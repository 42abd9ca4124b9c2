"""Simulates volumes that are restored from snapshots, which show no trace of that on the disk."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from sim.scenarios.cluster.disasters import Disaster

from ringleader.runtime.datadir import addresses, counters
from ringleader.sim.profiles import SECOND
from ringleader.sim.runner import Settings
from ringleader.sim.scenarios.cluster import ending
from ringleader.sim.scenarios.cluster.clients import KEYS, ClientCall
from ringleader.sim.scenarios.cluster.computer import Computer
from ringleader.sim.scenarios.cluster.rollback import Image

#: A node stays down for this long unless the story starts it.
_LONG_US = 3600 * SECOND


class _Restores(Disaster):
    """The steps that the stories of three restored nodes share."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(replace(settings, nodes=3))

    def write_for(self, duration_us: int) -> None:
        """Have clients write to random running nodes."""
        end_us = self.clock.now_us + duration_us
        while self.clock.now_us < end_us:
            self.clients.burst(self.random.choice(self.site.running()), self.random, count=2)
            self.clock.run(min(end_us, self.clock.now_us + SECOND // 5))

    def acknowledged(self, node: Computer) -> list[ClientCall]:
        """Append to each key through a node, until each has an acknowledged write."""
        calls: dict[bytes, ClientCall] = {}

        def missing() -> Iterator[str]:
            for at, key in enumerate(KEYS):
                call = calls.get(key)
                if call is None or not call.is_ok:
                    calls[key] = self.clients.send(-1_000_000 - at, node, 0, key, [True])[0]
            for call in calls.values():
                if call.returned_us is None or not call.is_ok:
                    yield f"{call} is not acknowledged"

        self.wait(lambda: (f"{node.id} is down" for _ in range(not node.is_serving)))
        self.wait(missing)
        return [*calls.values()]

    def stop(self, *nodes: Computer) -> None:
        """Kill these nodes, or cut their power."""
        for node in nodes:
            node.power = self.random.random() < 0.5
            node.crash(_LONG_US)

    def start(self, nodes: Iterable[Computer]) -> None:
        """Start these nodes within an election timeout."""
        for node in nodes:
            self.clock.after(self.random.randrange(self.site.election_us), node.start, node.boot)

    def restore(self, image: Image) -> None:
        """Put a stopped node's disk back."""
        image.revert()
        for record in self.checker.groups.values():
            record.rolled_back.add(image.node.id)

    def restore_all(self, images: list[Image]) -> None:
        """Stop all nodes, and put the cluster as a whole back in time."""
        self.stop(*(it.node for it in images))
        for image in images:
            self.restore(image)
        for record in self.checker.groups.values():
            record.commit = 0
            record.leaders.clear()

    def doubted(self) -> list[Computer]:
        """Return the running nodes whose vote counts only in a unanimous election."""
        return [it for it in self.site.running() if it.process.runtime.peers.hello.is_copy]

    def doubts(self) -> Iterator[str]:
        """Yield a sentence about each doubted node."""
        return (f"{node.id} is still doubted" for node in self.doubted())


class OneImage(_Restores):
    """A node is restored, and starts beside a witness that lacks the writes of the third node.

    Before they meet, the witness or all nodes restart, and the restored node runs alone.
    """

    def accident(self, nodes: list[Computer]) -> None:
        """Check that the two notice the image and serve nothing older, until the third is back."""
        random = self.random
        restored, witness, intact = random.sample(nodes, 3)
        self.write_for(random.randrange(SECOND))
        image = Image(restored)
        self.acknowledged(restored)
        self.pass_elections(2)
        self.clock.run(self.clock.now_us + 2 * SECOND)
        if random.randrange(2):
            self.stop(*nodes)
            self.start(nodes)
            self.acknowledged(intact)
        self.stop(witness)
        writes = self.acknowledged(intact)
        self.stop(intact, restored)
        self.restore(image)
        for _ in range(random.randrange(4)):
            restored.start(restored.boot)
            self.pass_elections(3 * random.random())
            self.stop(restored)
        self.start([restored, witness])
        for _ in range(random.randint(1, 3)):
            self.pass_elections(4)
            self._check(restored, witness, writes)
            self.stop(restarted := random.choice((restored, witness)))
            self.start([restarted])
        self.start([intact])
        self.wait(self.unfinished)
        self.wait(self.doubts)

    def _check(self, restored: Computer, witness: Computer, writes: list[ClientCall]) -> None:
        """Check that no read misses an acknowledged write, and that the image is doubted."""
        reads = [
            self.clients.send(-2_000_000 - at, witness, 0, write.key, [False])[0]
            for at, write in enumerate(writes)
        ]
        self.pass_elections(2)
        for write, read in zip(writes, reads, strict=True):
            if read.is_ok and write.word.strip() not in (read.reply or b"").split():
                self.checker.violate(15, f"{write} is lost: {read}")
        if self.doubted() != [restored]:
            self.checker.violate(25, f"{restored.id} has met {witness.id} unnoticed")


class AllImages(_Restores):
    """All volumes are restored from slightly different moments. Sometimes one node is gone."""

    def accident(self, nodes: list[Computer]) -> None:
        """Check that all nodes serve by themselves, and two after the step that they name."""
        random, images = self.random, []
        for node in random.sample(nodes, len(nodes)):
            self.write_for(random.choice((SECOND // 100, SECOND // 3, 2 * SECOND)))
            images.append(Image(node))
        self.write_for(SECOND)
        self.restore_all(images)
        gone = random.sample(nodes, random.randrange(2))
        running = [node for node in nodes if node not in gone]
        self.start(running)
        self.pass_elections(4)
        for node in self.doubted() if gone else ():
            self._follow_advice(node)
        for node in running:
            self.acknowledged(node)
        self.wait(self.doubts)
        if not gone:
            self.wait(self.unsettled)
            ending.values(self.site)
            self.checker.coverage["restored clusters that serve"] += 1

    def _follow_advice(self, node: Computer) -> None:
        """Delete the file that a doubted node's status names, while the node is stopped."""
        path = node.directory / addresses.FILE_NAME
        warnings = node.process.runtime.status().get("service_warnings", [])
        if not any("gone for good" in it and f"delete {path}" in it for it in warnings):
            self.checker.violate(12, f"{node.id} names no step: {warnings}")
        self.checker.coverage["doubts ended by the operator"] += 1
        self.stop(node)
        path.unlink()
        self.start([node])

    def play(self) -> None:
        """Leave out the check of the clients' history, because a restore gives writes up."""
        self.settle()
        self.accident([*self.site.nodes.values()])


class LateImage(AllImages):
    """Two images of one moment start before a later one, which has snapshots of further writes.

    It starts before their elections, in the middle of them, or after they have taken writes. Then
    they may have restarted too.
    """

    def accident(self, nodes: list[Computer]) -> None:
        """Check that all replicas end equal, with the writes of the history that has gone on."""
        random, checker = self.random, self.checker
        late, *older = random.sample(nodes, 3)
        images = [*map(Image, older)]
        writes = self.acknowledged(late)
        self.write_for(3 * SECOND)
        for number in late.process.drivers if random.randrange(4) else ():
            late.run(late.process.take_snapshot, number)
        self.pass_elections(4)
        self.restore_all([*images, Image(late)])
        before = {it.id: counters.read(it.directory).leaders for it in older}
        moment = random.choice(("first", "between", "between", "last", "after a restart"))
        checker.coverage[f"later images that start {moment}"] += 1
        if moment == "first":  # the checker then lets it give up nothing
            late.start(late.boot)
            self.pass_elections(4)
        else:
            late.is_stale = True
            for record in checker.groups.values():
                record.ahead.add(late.id)
        self.start(older)
        if moment == "between":
            writes = []
            self.wait(self._leaderless)
        elif moment != "first":
            writes = self.acknowledged(older[0])
        if moment == "after a restart" or (moment == "between" and random.randrange(2)):
            self.wait(lambda: self._unsaved(older, before))
            self.stop(*older)
            self.start(older)
        if moment != "first":
            late.start(late.boot)
        self.pass_elections(4)
        writes += self.acknowledged(late)
        self.wait(self.unfinished)
        self.wait(self.doubts)
        self.wait(self.unsettled)
        values = ending.values(self.site)
        for write in writes:
            if write.word.strip() not in values[0, write.key].split():
                checker.violate(15, f"{write} is lost")

    def _unsaved(self, nodes: list[Computer], before: dict[str, dict]) -> Iterator[str]:
        """Yield each election that a crash of these nodes would make them forget."""
        for node in nodes:
            saved = counters.read(node.directory).leaders
            for number in filter(self.checker.leader, self.checker.groups):
                if saved.get(number) == before[node.id].get(number):
                    yield f"{node.id} has not saved the election in group {number}"

    def _leaderless(self) -> Iterator[str]:
        """Yield a sentence until some group has elected a leader."""
        if not any(it.leaders for it in self.checker.groups.values()):
            yield "no group has a leader"
