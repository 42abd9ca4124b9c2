"""The loops that hash and search in vectors, beside a plain search, at every level of SIMD."""

import numpy as np
import pytest

from ringleader import HashRing, Replicas, hashing
from ringleader.placement import KetamaRing, Maglev, Rendezvous, TokenRing

RANDOM = np.random.default_rng(7)


def successors(ring, hashes, count):
    """The first distinct owners from each hash on, by the definition."""
    owners = ring.token_owners
    near = owners[(ring.tokens.searchsorted(hashes)[:, np.newaxis] + np.arange(60)) % len(owners)]
    return [list(dict.fromkeys(row))[:count] for row in near.tolist()]


def words_near_tokens(ring, seed):
    """Random words, with many whose hashes are very close to a token."""
    words = RANDOM.integers(0, 2**64, 400_000 if ring.point_count > 10**5 else 20_000, np.uint64)
    hashes, tokens = hashing.xxh3_64_column(words, seed), ring.tokens
    distances = tokens[tokens.searchsorted(hashes) % len(tokens)] - hashes
    order = np.minimum(distances, hashes - tokens[tokens.searchsorted(hashes) - 1]).argsort()
    return RANDOM.permutation(np.append(words[order[:500]], words[:1100]))


@pytest.mark.parametrize(
    ("node_count", "vnodes"),
    [(5, 1), (5, 160), (300, 160), pytest.param(3000, 160, marks=pytest.mark.ci)],
)
@pytest.mark.parametrize("is_changed", [False, True])
def test_owners_and_replicas_of_integers_and_of_their_bytes(simd, node_count, vnodes, is_changed):
    ring = HashRing(map(str, range(node_count)), vnodes=vnodes, seed=9)
    if is_changed:
        ring.add_node("!")
    words = words_near_tokens(ring, 9)
    wanted = np.array(successors(ring, hashing.xxh3_64_column(words, 9), 5))
    policy = Replicas(5)
    ring.lookup_replicas(np.arange(ring.point_count), policy)  # now it has a table of successors
    for count in (7, 8, 15, 16, 24, 71, 512, 520, 1039, len(words)):
        for keys in (words[:count], words[:count].view("V8")):
            assert np.array_equal(ring.lookup_replicas(keys, policy), wanted[:count])
            for on in (ring, ring.snapshot()):
                assert np.array_equal(on.lookup(keys), wanted[:count, 0])
                for n in (1, 2, 3, 4):
                    assert np.array_equal(on.lookup_replicas(keys, n), wanted[:count, :n])


def test_crowded_slices(simd):
    """Each key has a dozen points around its token, so no slice can answer for it."""
    keys = [f"user:{number}" for number in range(200)]
    centres = TokenRing(["a"]).token_column(keys).tolist()
    tokens = {
        f"node-{at}": [
            str(centre + (at - 6 + row % 5) * 2**30) for row, centre in enumerate(centres)
        ]
        for at in range(12)
    }
    ring = TokenRing(tokens=tokens)
    for n in (1, 2, 3, Replicas(4)):
        wanted = [ring.get_nodes(key, n) for key in keys]
        found = ring.lookup_replicas(keys * 15, n)[:200].tolist()
        assert [[ring.names[at] for at in row] for row in found] == wanted


@pytest.mark.parametrize("kind", ["S16", "V16"])
@pytest.mark.parametrize(
    "sizes", [[16], [16] * 60 + [15], range(9, 17), [*range(9, 17)] * 30 + [0, 2, 5, 8], range(17)]
)
def test_cells_of_16_bytes_are_their_items(simd, kind, sizes):
    cells = RANDOM.integers(0, 4, (1100, 16), np.uint8) * 85  # with zeros inside
    lengths = RANDOM.choice(sizes, len(cells))
    cells[np.arange(len(cells)), lengths - 1] |= 1
    cells[np.arange(16) >= lengths[:, np.newaxis]] = 0
    keys = cells.view(kind)[:, 0]
    names = [f"10.0.0.{number}:1" for number in range(9)]
    ring = HashRing(names, seed=2**40 + 3)
    others = (
        Maglev(names, table_size=101),
        KetamaRing(names, flavor="libketama"),
        Rendezvous(names, flavor="pymemcache", other_keys="bytes"),
    )
    for on in (ring, ring.snapshot(), *others, others[-1].snapshot()):
        for some in (keys, keys[3:14], keys[::-1]):
            assert np.array_equal(on.lookup(some), on.lookup(some.tolist()))
        assert np.array_equal(on.lookup_replicas(keys, 2), on.lookup_replicas(keys.tolist(), 2))
