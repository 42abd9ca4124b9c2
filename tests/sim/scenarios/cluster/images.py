"""Simulates volumes that are restored from snapshots, which show no trace of that on the disk."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from sim.scenarios.cluster.disasters import Disaster

from ringleader.runtime.datadir import addresses
from ringleader.sim.profiles import SECOND
from ringleader.sim.runner import Settings
from ringleader.sim.scenarios.cluster import ending
from ringleader.sim.scenarios.cluster.clients import KEYS, ClientCall
from ringleader.sim.scenarios.cluster.computer import Computer
from ringleader.sim.scenarios.cluster.rollback import Image

#: A node stays down for this long unless the story starts it.
_LONG_US = 3600 * SECOND


class _Restores(Disaster):
    """The steps that the stories of restored nodes share."""

    node_count = 3

    def __init__(self, settings: Settings) -> None:
        super().__init__(replace(settings, nodes=self.node_count))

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
                if call is None or (call.returned_us is not None and not call.is_ok):
                    calls[key] = self.clients.send(-1_000_000 - at, node, 0, key, [True])[0]
            yield from (f"{call} is not acknowledged" for call in calls.values() if not call.is_ok)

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

    def go_back(self, images: Iterable[Image]) -> None:
        """Put the disks of stopped nodes back, with which the whole cluster goes back in time."""
        for image in images:
            self.restore(image)
        for record in self.checker.groups.values():
            record.commit = 0
            record.leaders.clear()

    def forks(self) -> Iterator[str]:
        """Yield a sentence about each running node that reports a fork."""
        for node in self.site.running():
            if peers := node.process.runtime.forked_peers:
                yield f"{node.id} reports a fork from {sorted(peers)}"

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
        for words in self.forks():
            self.checker.violate(26, f"no vote of the image has counted, but {words}")


class AllImages(_Restores):
    """All volumes are restored from slightly different moments. Sometimes one node is gone."""

    def accident(self, nodes: list[Computer]) -> None:
        """Check that all nodes serve by themselves, and two after the step that they name."""
        random, images = self.random, []
        for node in random.sample(nodes, len(nodes)):
            self.write_for(random.choice((SECOND // 100, SECOND // 3, 2 * SECOND)))
            images.append(Image(node))
        self.write_for(SECOND)
        self.stop(*nodes)
        self.go_back(images)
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


class LateWitness(_Restores):
    """All nodes but one are restored from the same moment, and serve before that one starts."""

    def play(self) -> None:
        """Leave out the check of the clients' history, because a restore gives writes up."""
        self.settle()
        self.accident([*self.site.nodes.values()])

    def accident(self, nodes: list[Computer]) -> None:
        """Check that the fork is reported, also after restarts, until the late node refetches."""
        late = self.fork(nodes)
        for record in self.checker.groups.values():
            record.rolled_back.add(late.id)
        self.start([late])
        self.wait(lambda: (f"{late.id} is down" for _ in range(not late.is_serving)))
        self.pass_elections(4)
        self.write_for(SECOND)
        self._check_report(late)
        self.stop(*(restarted := self.random.sample(nodes, self.random.randint(1, len(nodes)))))
        self.start(restarted)
        self._check_report(late)
        self._refetch(late, [node for node in nodes if node is not late])
        self.pass_elections(4)
        for words in self.forks():
            self.checker.violate(26, f"{late.id} has refetched, but {words}")
        for node in nodes:
            self.acknowledged(node)
        self.clock.run(self.clock.now_us + 2 * SECOND)
        self.wait(self.health.problems)
        ending.values(self.site)

    def fork(self, nodes: list[Computer]) -> Computer:
        """Let the running nodes serve without a stopped one of another history, and return that."""
        late, *restored = self.random.sample(nodes, len(nodes))
        self.stop(*nodes)
        images = [Image(node) for node in restored]
        self.serve(nodes)
        self.stop(*nodes)
        self.go_back(images)
        self.serve(restored)
        if self.random.randrange(2):
            self.stop(*restored)
            self.serve(restored)
        return late

    def serve(self, nodes: list[Computer]) -> None:
        """Start these nodes, and write until they have heard each other's counters."""
        self.start(nodes)
        for node in nodes:
            self.acknowledged(node)
        self.write_for(self.random.randrange(SECOND))
        self.clock.run(self.clock.now_us + 2 * SECOND)

    def _check_report(self, late: Computer) -> None:
        """Compare the replicas, and check that the status of each node names the fork."""
        self.clock.run(self.clock.now_us + 5 * SECOND + 4 * self.site.election_us)
        if any(ending.differing(self.site)):
            self.checker.coverage["replicas that differ"] += 1
        for node in self.site.nodes.values():
            problems = node.process.agent.status().problems
            if not any("may differ" in it and late.id in it for it in problems):
                self.checker.violate(26, f"the status at {node.id} names no fork: {problems}")

    def _refetch(self, late: Computer, others: list[Computer]) -> None:
        """Start the late node with --refetch, while another is down if the groups can spare it."""
        shards = self.checker.map.groups.values()
        shared = {
            name for it in shards if late.id in it.nodes and len(it.nodes) < 5 for name in it.nodes
        }
        away = [
            node for node in others if node.id not in shared and node.process.runtime.forked_peers
        ][:1]
        self.stop(late, *away)
        late.forget()
        late.refetches = True
        self.start([late])
        self.wait(lambda: (f"{late.id} refetches" for _ in range(not _has_refetched(late))))
        self.checker.coverage["nodes that miss a refetch"] += len(away)
        if self.random.randrange(2):
            self.clock.run(self.clock.now_us + SECOND)
            self.stop(late)
            self.start([late])
        self.start(away)
        self.wait(self.unfinished)


def _has_refetched(node: Computer) -> bool:
    return node.is_serving and not node.refetches and not node.process.runtime.waiting


class LateWitnessOfFive(LateWitness):
    """With five nodes, one can be down while the late one refetches."""

    node_count = 5


class UndoneRestore(LateWitness):
    """Two nodes are restored by mistake, and serve. One gets its latest disk back, and serves with
    the third. The other starts last, with the mistaken history."""

    def fork(self, nodes: list[Computer]) -> Computer:
        """Restore two nodes, and undo that for one."""
        mistaken, undone, intact = self.random.sample(nodes, 3)
        self.stop(*nodes)
        images = [Image(mistaken), Image(undone)]
        self.serve(nodes)
        self.stop(*nodes)
        latest = Image(undone)
        self.go_back(images)
        self.serve([mistaken, undone])
        self.stop(mistaken, undone)
        self.go_back([latest])
        self.serve([undone, intact])
        return mistaken
