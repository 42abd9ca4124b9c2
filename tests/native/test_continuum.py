"""The native continuum kernel does what its reference does, and both keep their contract."""

from random import Random
from types import ModuleType
from typing import Any

import pytest

from ringleader._native import continuum as native
from ringleader._reference import continuum as reference
from ringleader.errors import LimitError
from ringleader.limits import POINTS_MAX


@pytest.fixture(params=["native", "reference"])
def kernel(request: pytest.FixtureRequest) -> ModuleType:
    return {"native": native, "reference": reference}[request.param]


def contents(ring: Any) -> list[tuple[int, Any]]:
    return [(ring.point_at(at), ring.node_at(at)) for at in range(len(ring))]


def test_numbered_points_are_the_same(simd: str) -> None:
    # With its suffix, a label of 52 bytes outgrows one block of MD5 at the number 100.
    for label in (b"", b"a\0", b"n" * 52, b"n" * 300):
        for digests in (0, 1, 3, 31, 32, 33, 105):
            for words in range(5):
                arguments = label, digests, words
                assert native.numbered_points(*arguments) == reference.numbered_points(*arguments)


@pytest.mark.parametrize("is_ketama", [False, True])
@pytest.mark.parametrize("seed", range(4))
def test_random_changes_give_the_same_continuum(is_ketama: bool, seed: int) -> None:
    random = Random(seed)
    size = 4 if is_ketama else 16
    # Among these points are the extremes, and some that differ only in their last byte.
    pool = [bytes(size), b"\xff" * size, *(random.randbytes(size) for _ in range(40))]
    pool += [pool[2][:-1] + bytes([last]) for last in range(5)]
    pool += [reference.numbered_points(b"key", 1, is_ketama)]

    def points() -> bytes:
        return b"".join(random.choices(pool, k=random.randrange(12)))

    rings = native.Continuum(is_ketama), reference.Continuum(is_ketama)
    for _ in range(50):
        call, argument = random.choice(
            [
                ("with_points", [(random.randrange(5), points()) for _ in range(seed + 1)]),
                ("without_node", random.randrange(5)),
                ("without_points", points()),
            ]
        )
        old, before = rings[0], contents(rings[0])
        ours, theirs = rings = tuple(getattr(ring, call)(argument) for ring in rings)
        assert contents(old) == before
        assert contents(ours) == contents(theirs)
        assert ours.counts() == theirs.counts()
        for name, keys in (
            ("position_above", pool),
            ("position_of", ["key-0", "é", 7, b"k"]),
            ("node_of", ["key-0", "é", 7, b"k"]),
            ("node_of_bytes", [b"key-0", b"", b"k" * 200]),
        ):
            assert list(map(getattr(ours, name), keys)) == list(map(getattr(theirs, name), keys))


def test_a_key_goes_to_the_first_point_strictly_above_it(kernel: ModuleType) -> None:
    point = int.from_bytes(kernel.numbered_points(b"key", 1, 0), "big")
    groups = [(step, (point + step).to_bytes(16, "big")) for step in (2, 1, 0, -1)]
    ring = kernel.Continuum(False).with_points(groups)
    assert ring.node_of("key-0") == 1
    assert ring.without_node(1).without_node(2).node_of("key-0") == -1


def test_bad_arguments_are_refused(kernel: ModuleType) -> None:
    ring = kernel.Continuum(True).with_points([("a", bytes(4))])

    def lookup_in(state: object) -> Any:
        return type("Ring", (kernel.NodeLookup,), {"_ringleader_state": state})()

    for error, function, *arguments in (
        (ValueError, kernel.numbered_points, b"a", -1, 0),
        (ValueError, kernel.numbered_points, b"a", 1, 5),
        (LimitError, kernel.numbered_points, b"a", POINTS_MAX, 2),
        (LimitError, kernel.numbered_points, b"a", 2**62, 4),
        (TypeError, kernel.numbered_points, "a", 1, 0),
        (ValueError, ring.with_points, [("a", bytes(5))]),
        (TypeError, ring.with_points, [("a", None)]),
        (ValueError, ring.without_points, bytes(3)),
        (ValueError, ring.position_above, bytes(16)),
        (TypeError, ring.node_of_bytes, None),
        (UnicodeEncodeError, ring.node_of, "\ud800"),
        (IndexError, ring.node_at, 1),
        (IndexError, ring.point_at, -1),
        (TypeError, lookup_in(()).get_node, "k"),
        (TypeError, lookup_in([ring]).get_node, "k"),
    ):
        with pytest.raises(error):
            function(*arguments)
    assert lookup_in((kernel.Continuum(False),)).get_node("k") is None
