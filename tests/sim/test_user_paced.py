"""`simulate` calls `cut`, `restoring` and `applying`, and finds the mistakes in each."""

from collections import Counter
from random import Random

import pytest

from ringleader.errors import SnapshotRefused
from ringleader.sim import replay
from ringleader.sim.user import Findings, simulate

calls: Counter[str] = Counter()


class Pieces:
    def __init__(self, bank: Bank, balances: bytearray) -> None:
        self.bank, self.balances, self.at = bank, balances, 0
        self.made_at = bank.deposits

    def read(self) -> bytes:
        if not self.at:
            calls["late reads" if self.bank.deposits > self.made_at else "early reads"] += 1
        self.at += 1
        return bytes(self.balances[self.at - 1 : self.at])

    def close(self) -> None:
        self.bank.has_cut = False


class Bank:
    """A command deposits 1 in one of eight accounts. Only one cut may be open at a time."""

    def __init__(self) -> None:
        self.balances, self.deposits, self.has_cut = bytearray(8), 0, False

    def deposit(self, command: bytes) -> int:
        self.deposits += 1
        self.balances[command[0]] = (self.balances[command[0]] + 1) % 256
        return self.balances[command[0]]

    def apply(self, entries):
        return [self.deposit(command) for _, command in entries]

    def applying(self, index, payload):
        calls["applying"] += 1
        for _ in range(50):
            yield
        return self.deposit(payload)

    def snapshot(self) -> bytes:
        return bytes(self.balances)

    def restore(self, source) -> None:
        self.balances = bytearray(source.read(0, source.total_bytes))

    def cut(self):
        assert not self.has_cut
        self.has_cut = True
        return Pieces(self, self.balances.copy())

    def restoring(self, source):
        calls["restoring"] += 1
        self.balances = bytearray()
        for at in range(source.total_bytes):
            self.balances += source.read(at, 1)
            yield


class SharedCut(Bank):
    def cut(self):
        return Pieces(self, self.balances)


class ForgetfulRestoring(Bank):
    def restoring(self, source):
        yield


class DoubleApplying(Bank):
    def applying(self, index, payload):
        self.deposit(payload)
        yield
        return self.deposit(payload)


class FailingRead(Bank):
    def cut(self):
        return Pieces(self, None)


class Declining(Bank):
    def applying(self, index, payload):
        return None

    def restoring(self, source):
        return None

    def cut(self):
        if self.deposits % 2:
            raise SnapshotRefused("not now")


def command(random: Random) -> bytes:
    return bytes([random.randrange(8)])


def run(machine: type[Bank], **settings) -> Findings:
    usual = {"seeds": [1], "faults": "membership", "duration_s": 1.5, "shrinks": False}
    # The state is the machine's own object, which later commands change.
    return simulate(
        machine, command, state=lambda it: it.balances, hash_seeds=(), **usual | settings
    )


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_each_method_of_a_sound_machine_is_called(consensus: str) -> None:
    calls.clear()
    findings = run(Bank, consensus=consensus)
    assert findings.ok, findings
    assert calls.keys() == {"applying", "restoring", "late reads"}


@pytest.mark.parametrize(
    ("machine", "words"),
    [
        (SharedCut, "the cut at entry"),
        (ForgetfulRestoring, "the cut at entry"),
        (DoubleApplying, "on the first node"),
        (FailingRead, "TypeError"),
    ],
)
def test_a_mistake_is_found(machine: type[Bank], words: str) -> None:
    assert words in str(run(machine))


@pytest.mark.parametrize(
    "seeds",
    [pytest.param([1], marks=pytest.mark.ci), pytest.param(range(2, 21), marks=pytest.mark.soak)],
    ids=["one", "many"],
)
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("machine", [Bank, Declining])
def test_a_sound_machine_passes_under_all_faults(
    machine: type[Bank], consensus: str, seeds
) -> None:
    findings = run(machine, consensus=consensus, faults="all", duration_s=10, seeds=seeds)
    assert findings.ok, findings


def test_the_replay_for_hash_seeds_calls_them_too() -> None:
    calls.clear()
    for step in replay.Replay(Bank, None, {1: replay.draw(command, 1)})({}):
        step.call()
    assert calls.keys() == {"applying", "restoring", "late reads"}


@pytest.mark.parametrize("is_refused_at_once", [False, True])
def test_the_replay_goes_on_after_a_refused_cut(is_refused_at_once: bool) -> None:
    class RefusingPieces(Pieces):
        def read(self) -> bytes:
            raise SnapshotRefused("not now")

    class Refusing(Bank):
        def cut(self):
            if is_refused_at_once:
                raise SnapshotRefused("not now")
            return RefusingPieces(self, self.balances)

    def values(machine: type[Bank]) -> list[object]:
        steps = replay.Replay(machine, None, {1: replay.draw(command, 1)})({})
        return [step.call() for step in steps]

    assert values(Refusing) == values(Bank)
