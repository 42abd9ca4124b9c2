"""The drop-ins for uhashring, hashring and tooz, beside the libraries that they replace."""

import importlib
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from bench.lookups import loops
from bench.support import peers
from bench.support.cases import names, scaled, user_keys
from bench.support.harness import Absent, Case, Compare, Contestant, Faster

NODES = scaled(100, 5)
CALLS = scaled(20_000, 200)
JOINS = "node-that-joins"
MODULES = {"uhashring": "uhashring", "hashring": "hashring", "tooz": "tooz.hashring"}


def contestants(
    library: str, enter: Callable[[str, Any], Contestant], **options: Any
) -> list[Contestant | Absent]:
    """Enter the drop-in and the library with the same ring. Their answers must be equal."""

    def entered(name: str, module: str) -> Contestant:
        return enter(name, importlib.import_module(module).HashRing(names(NODES), **options))

    ours = replace(entered("ringleader", f"ringleader.compat.{library}"), kind="ours")
    if reason := peers.missing(library):
        return [ours, Absent(library, reason)]
    theirs = entered(library, MODULES[library])
    assert ours.answers is not None
    assert theirs.answers is not None
    assert ours.answers() == theirs.answers()
    return [ours, theirs]


@pytest.mark.parametrize("ring", ["uhashring", "uhashring-ketama", "hashring", "tooz"])
def test_one_key(compare: Compare, ring: str) -> None:
    library, _, hash_fn = ring.partition("-")
    method = "get_nodes" if library == "tooz" else "get_node"
    keys = [key.encode() if library == "tooz" else key for key in user_keys(CALLS)]

    def enter(name: str, built: Any) -> Contestant:
        lookup = getattr(built, method)
        return Contestant(
            name,
            loops.call_loop(lookup, keys),
            CALLS,
            answers=lambda: [str(lookup(key)) for key in keys[:5_000]],
        )

    compare(
        Case(
            f"The drop-in for {library}{hash_fn and ' with ketama'}: `{method}` of one key, "
            f"{NODES} nodes",
            "call",
            contestants(library, enter, **({"hash_fn": hash_fn} if hash_fn else {})),
            [Faster(10, library)],
        )
    )


@pytest.mark.parametrize("hash_function", ["md5", "sha256"])
def test_replicas_of_tooz(compare: Compare, hash_function: str) -> None:
    keys, down = [key.encode() for key in user_keys(CALLS)], names(NODES)[:1]

    def enter(name: str, built: Any) -> Contestant:
        def replicas() -> list[set[str]]:
            return [built.get_nodes(key, down, 3) for key in keys]

        return Contestant(name, replicas, CALLS, answers=lambda: list(map(sorted, replicas())))

    compare(
        Case(
            f"The drop-in for tooz with {hash_function}: 3 replicas of one key without one node, "
            f"{NODES} nodes",
            "call",
            contestants("tooz", enter, hash_function=hash_function),
            [Faster(2, "tooz")],
        )
    )


@pytest.mark.parametrize("hash_fn", [None, "ketama"], ids=["default", "ketama"])
def test_add_node(compare: Compare, hash_fn: str | None) -> None:
    def enter(name: str, built: Any) -> Contestant:
        built.add_node(JOINS)
        return Contestant(
            name,
            lambda: built.add_node(JOINS),
            1,
            prepare=lambda: built.remove_node(JOINS),
            answers=lambda: list(map(built.get_node, user_keys(2_000))),
        )

    compare(
        Case(
            f"The drop-in for uhashring{' with ketama' if hash_fn else ''}: add a node to "
            f"{NODES} nodes",
            "change",
            contestants("uhashring", enter, hash_fn=hash_fn),
            [Faster(10, "uhashring")],
        )
    )
