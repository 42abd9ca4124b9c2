"""Ticks by elapsed time, and a wall clock that does not jump."""

import pytest

from ringleader.runtime.base.clock import NodeClock


class System:
    """The clocks of a system."""

    def __init__(self) -> None:
        self.elapsed_s = 100.0
        self.wall_ms = 1_700_000_000_000.0

    def pass_s(self, seconds: float) -> None:
        self.elapsed_s += seconds
        self.wall_ms += seconds * 1000


class Counter:
    def __init__(self) -> None:
        self.calls: list[int] = []

    def tick(self, count: int = 1) -> None:
        self.calls.append(count)


def made(system: System, tick_s: float = 0.01) -> NodeClock:
    return NodeClock(
        tick_s, elapsed_s=lambda: system.elapsed_s, system_wall_ms=lambda: system.wall_ms
    )


def test_every_tick_is_reported_once_however_late() -> None:
    system, counter = System(), Counter()
    clock = made(system)
    clock.drivers.append(counter)
    for seconds in (0.004, 0.004, 0.004, 0.035, 7.0, 0.001):
        system.pass_s(seconds)
        assert clock.catch_up() == system.elapsed_s
        clock.catch_up()
    assert counter.calls[0] == 1
    assert sum(counter.calls) == int((system.elapsed_s - 100.0) / 0.01 + 1e-9)
    assert 699 <= max(counter.calls) <= 701


def test_the_wall_clock_is_the_systems() -> None:
    system = System()
    clock = made(system)
    for _ in range(100):
        system.pass_s(0.1)
        assert clock.slew() == 0.0
        assert clock.wall_ms() == pytest.approx(system.wall_ms, abs=1.001)
    assert clock.jumps == 0


@pytest.mark.parametrize("jump_ms", [3_600_000.0, -3_600_000.0, 700.0, -700.0])
def test_a_jump_is_told_once_and_followed_slowly(jump_ms: float) -> None:
    system = System()
    clock = made(system)
    system.pass_s(0.1)
    clock.slew()
    before = clock.wall_ms()
    system.wall_ms += jump_ms
    assert clock.slew() == pytest.approx(jump_ms, abs=10)
    assert abs(clock.wall_ms() - before) <= 1
    for _ in range(10):
        system.pass_s(0.1)
        assert clock.slew() == 0.0
    assert clock.jumps == 1
    assert clock.wall_ms() - before == pytest.approx(1000 + (50 if jump_ms > 0 else -50), abs=2)
    for _ in range(1000):
        system.pass_s(abs(jump_ms) / 1000 / 40)
        clock.slew()
    assert clock.wall_ms() == pytest.approx(system.wall_ms, abs=2)


def test_small_differences_are_no_jumps() -> None:
    system = System()
    clock = made(system)
    for _ in range(50):
        system.pass_s(0.1)
        system.wall_ms += 20  # somebody adjusts it, quickly
        assert clock.slew() == 0.0
    assert clock.jumps == 0


# --- the clocks of peers ----------------------------------------------------------------------

WRONG = pytest.mark.parametrize("wrong_ms", [600_000, -600_000])


class World:
    """Nodes that ping each other.  `errors` says how wrong each system's clock is."""

    def __init__(self, nodes: int, **errors: int) -> None:
        self.true = System()
        self.nodes = nodes
        self.errors: dict[str, int] = {}
        self.clocks: dict[str, NodeClock] = {}
        for name, error_ms in errors.items():
            self.start(name, error_ms)

    def start(self, name: str, error_ms: int, *, leads_alone: bool = False) -> NodeClock:
        self.errors[name] = error_ms
        self.clocks[name] = NodeClock(
            0.01,
            nodes=self.nodes,
            leads_alone=leads_alone,
            elapsed_s=lambda: self.true.elapsed_s,
            system_wall_ms=lambda: self.true.wall_ms + self.errors[name],
        )
        return self.clocks[name]

    def run(self, seconds: float) -> float:
        """Returns the largest error of any time that a node could have used."""
        worst_ms = 0.0
        for _ in range(round(seconds * 4)):
            self.true.pass_s(0.25)
            for clock in self.clocks.values():
                clock.slew()
                clock.catch_up()
                for name, peer in self.clocks.items():
                    if peer is not clock:
                        clock.record_peer_clock(
                            name,
                            int(self.true.wall_ms + self.errors[name]),
                            0,
                            peer.advertised_ahead_ms(),
                        )
                    if clock.is_set:
                        worst_ms = max(worst_ms, abs(clock.wall_ms() - self.true.wall_ms))
        return worst_ms

    @property
    def is_set(self) -> bool:
        return all(clock.is_set for clock in self.clocks.values())


@WRONG
def test_a_wrong_minority_is_never_used_though_it_meets_first(wrong_ms: int) -> None:
    world = World(6, a=wrong_ms, b=wrong_ms, c=0, d=0, e=0, f=0)
    assert world.run(0.25) == 0
    assert world.is_set
    assert world.run(10) == 0
    assert [name for name, clock in world.clocks.items() if clock.warning] == ["a", "b"]
    assert (world.clocks["a"].behind_ms, world.clocks["a"].jumps) == (wrong_ms, 0)
    world.errors["a"] = 0
    assert world.run(10) == 0
    assert world.clocks["a"].warning is None


@WRONG
def test_a_later_jump_is_not_followed_with_peers_or_without(wrong_ms: int) -> None:
    world = World(3, a=0, b=0, c=0)
    world.run(1)
    world.errors["a"] = wrong_ms
    for name in "cba":
        assert world.run(20) == 0
        del world.clocks[name]


def test_a_jump_of_all_clocks_is_followed_slowly() -> None:
    world = World(3, a=0, b=0, c=0)
    world.run(1)
    world.errors.update(a=2000, b=2000, c=2000)
    assert world.run(10) == pytest.approx(500, abs=20)
    assert world.run(60) == 2000


@WRONG
def test_of_two_that_disagree_the_running_one_has_the_time(wrong_ms: int) -> None:
    world = World(3, a=0, b=0)
    world.run(1)
    for name, error_ms in (("a", wrong_ms), ("b", 0)):
        world.start(name, error_ms)
        assert world.run(10) == 0
        assert world.is_set


@WRONG
def test_two_that_start_together_guess_the_earlier_time_until_a_third_comes(wrong_ms: int) -> None:
    world = World(3, a=wrong_ms, b=0)
    assert world.run(10) == max(0, -wrong_ms)
    assert world.is_set
    world.start("c", 0)
    world.run(0.25)
    assert world.run(1) == 0


@pytest.mark.parametrize("leads_alone", [False, True])
def test_without_peers_only_a_sole_replica_begins(leads_alone: bool) -> None:
    world, counter = World(3), Counter()
    world.start("a", 0, leads_alone=leads_alone).drivers.append(counter)
    world.run(10)
    assert any(counter.calls) == world.is_set == leads_alone


def test_old_readings_do_not_count() -> None:
    world = World(5, a=0, b=0)
    world.run(0.25)
    clock = world.clocks["a"]
    world.true.pass_s(60)
    clock.record_peer_clock("c", int(world.true.wall_ms) - 60_000, 60_000, None)
    clock.record_peer_clock("d", int(world.true.wall_ms), 0, None)
    assert not clock.is_set


def test_slow_answers_do_not_spoil_a_right_clock() -> None:
    world = World(3, a=0)
    for name in "bc":
        world.clocks["a"].record_peer_clock(name, int(world.true.wall_ms), 2500, None)
    assert world.is_set
    assert world.run(1) == 0


def test_a_fast_guess_ends_when_more_clocks_are_heard() -> None:
    """Else these two could lead a quorum of four with their time."""
    world = World(6, a=600_000, b=600_000)
    world.run(5)
    world.start("c", 0)
    world.start("d", 0)
    world.run(0.25)
    assert world.run(5) == 0
    assert "no majority" in str(world.clocks["a"].warning)


def test_a_machine_that_was_frozen_takes_the_others_time_at_once() -> None:
    """Slewing would take hours, and the keys that it wrote as a leader would expire early."""
    world = World(3, a=0, b=0, c=0)
    world.run(1)
    world.true.pass_s(600)
    world.clocks["a"].now_s = lambda: world.true.elapsed_s - 600
    world.run(0.25)
    assert world.run(5) == 0


def test_the_majority_follows_the_nodes() -> None:
    clock = NodeClock(0.01, nodes=7, elapsed_s=lambda: 0.0, system_wall_ms=lambda: 1e6)
    clock.record_peer_clock("removed", 10**6, 0, 0)
    clock.set_nodes(["a", "b", "c"], leads_alone=False)
    clock.slew()
    assert not clock.is_set
    clock.record_peer_clock("b", 10**6, 0, 0)
    assert clock.is_set
