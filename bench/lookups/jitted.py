"""The loops of the numba peers: what a user of numba can write in a few lines.

Import this module only if numba is installed.
"""

from typing import Any

import numba
import numpy as np

from bench.lookups.splitmix import GAMMA, MULTIPLIER_1, MULTIPLIER_2

#: Searches that advance together hide one another's cache misses.
TOGETHER = 16
#: So many keys are hashed before they are searched.
PIECE = 1024
BUCKET_PIECE = 256
JUMP_PIECE = 64

jit = numba.njit(nogil=True, error_model="numpy")


@jit
def splitmix(key: Any) -> Any:
    mixed = key + GAMMA
    mixed = (mixed ^ (mixed >> np.uint64(30))) * MULTIPLIER_1
    mixed = (mixed ^ (mixed >> np.uint64(27))) * MULTIPLIER_2
    return mixed ^ (mixed >> np.uint64(31))


@jit
def hash_pairs(words: Any, out: Any) -> None:
    """Hash each two words into one."""
    for at in range(len(out)):
        out[at] = splitmix(splitmix(words[2 * at]) ^ words[2 * at + 1])


@jit
def search(hashes: Any, tokens: Any, table: Any, out: Any) -> None:
    """For each hash, write what `table` has at the first token that is not below it."""
    one = np.uint64(1)
    lows = np.empty(TOGETHER, np.uint64)  # Unsigned indices need no test for negative values.
    for base in range(0, len(hashes), TOGETHER):
        some = hashes[base : base + TOGETHER]
        lows[:] = 0
        length = np.uint64(len(tokens))
        while length > one:
            half = length >> one
            for at in range(len(some)):
                lows[at] += half * np.uint64(tokens[lows[at] + half - one] < some[at])
            length -= half
        for at in range(len(some)):
            out[base + at] = table[lows[at] + np.uint64(tokens[lows[at]] < some[at])]


@jit
def lookup(keys: Any, tokens: Any, table: Any, out: Any) -> None:
    """Hash the keys, and `search` for them."""
    hashes = np.empty(min(PIECE, len(keys)), np.uint64)
    for base in range(0, len(keys), PIECE):
        count = min(PIECE, len(keys) - base)
        for at in range(count):
            hashes[at] = splitmix(keys[base + at])
        search(hashes[:count], tokens, table, out[base : base + count])


@jit
def lookup_in_buckets(
    keys: Any, tokens: Any, table: Any, starts: Any, shift: Any, out: Any, are_hashes: bool = False
) -> None:
    """Find the keys' owners from the first point of each hash's bucket.

    `tokens` ends with the largest integer. Each step has its own loop, so that its loads overlap.
    """
    hashes, points = np.empty(BUCKET_PIECE, np.uint64), np.empty(BUCKET_PIECE, np.uint64)
    for base in range(0, len(keys), BUCKET_PIECE):
        some, found = keys[base : base + BUCKET_PIECE], out[base : base + BUCKET_PIECE]
        if are_hashes:
            hashes[: len(some)] = some
        else:
            for at in range(len(some)):
                hashes[at] = splitmix(some[at])
        for at in range(len(some)):
            points[at] = starts[hashes[at] >> shift]
        for at in range(len(some)):
            points[at] += np.uint64(tokens[points[at]] < hashes[at])
        for at in range(len(some)):
            point = points[at]
            while tokens[point] < hashes[at]:
                point += np.uint64(1)
            found[at] = table[point]


@jit
def jump(keys: Any, buckets: int, out: Any) -> None:
    """Hash the keys, and find their buckets by the function of Lamping and Veach."""
    for at in range(len(keys)):
        state, bucket, following = splitmix(keys[at]), 0, 0
        while following < buckets:
            bucket = following
            state = state * np.uint64(2862933555777941757) + np.uint64(1)
            following = int((bucket + 1) * (2.0**31 / (np.int64(state >> np.uint64(33)) + 1)))
        out[at] = bucket


@jit
def jump_together(keys: Any, buckets: int, out: Any) -> None:
    """The same, with one step for many keys at a time. That loop is vectorised."""
    states = np.empty(JUMP_PIECE, np.uint64)
    found, following = np.empty(JUMP_PIECE, np.float64), np.empty(JUMP_PIECE, np.float64)
    for base in range(0, len(keys), JUMP_PIECE):
        some = keys[base : base + JUMP_PIECE]
        for at in range(len(some)):
            states[at], following[at] = splitmix(some[at]), 0.0
        left = len(some)
        while left:
            left = 0
            for at in range(len(some)):
                bucket = following[at]
                state = states[at] = states[at] * np.uint64(2862933555777941757) + np.uint64(1)
                ahead = (bucket + 1) * (2.0**31 / (np.int32(state >> np.uint64(33)) + 1.0))
                is_on = bucket < buckets
                found[at] = bucket if is_on else found[at]
                following[at] = np.floor(ahead) if is_on else bucket
                left += is_on & (ahead < buckets)
        for at in range(len(some)):
            out[base + at] = np.uint32(found[at])


@jit
def first_with_room(points: Any, owners: Any, room: Any) -> None:
    """Replace each point by the first owner from there on that has room, and use that room up."""
    for at in range(len(points)):
        point = np.int64(points[at])
        while room[owners[point]] == 0:
            point = point + 1 if point + 1 < len(owners) else 0
        room[owners[point]] -= 1
        points[at] = owners[point]


@jit
def rendezvous(keys: Any, salts: Any, out: Any) -> None:
    """Hash the keys, and find the salt of the least draw. The loop over keys is vectorised."""
    hashes, least = np.empty(PIECE, np.uint64), np.empty(PIECE, np.uint64)
    for base in range(0, len(keys), PIECE):
        owners = out[base : base + PIECE]
        for at in range(len(owners)):
            hashes[at] = splitmix(keys[base + at])
        least[:] = ~np.uint64(0)
        for node in range(len(salts)):
            salt = salts[node]
            for at in range(len(owners)):
                drawn = draw(hashes[at], salt)
                owners[at] = np.uint32(node) if drawn <= least[at] else owners[at]
                least[at] = min(drawn, least[at])


@jit
def draw(hashed: Any, salt: Any) -> Any:
    mixed = (hashed ^ salt) * MULTIPLIER_1
    return (mixed ^ (mixed >> np.uint64(32))) * MULTIPLIER_2


@jit
def weighted_rendezvous(keys: Any, salts: Any, weights: Any, out: Any) -> None:
    """The same with weights. As -ln(1 - x) >= x, most nodes lose without a logarithm."""
    for at in range(len(keys)):
        hashed, earliest = splitmix(keys[at]), np.inf
        for node in range(len(salts)):
            fraction = np.int64(draw(hashed, salts[node]) >> np.uint64(11)) * 2.0**-53
            if fraction < earliest * weights[node]:
                time = -np.log(1 - fraction) / weights[node]
                if time < earliest:
                    earliest, out[at] = time, node


@jit
def rendezvous_by_weight(keys: Any, salts: Any, weights: Any, out: Any) -> None:
    """The same for few distinct weights: only the least draw of each weight needs a logarithm."""
    earliest, winners = np.full(len(keys), np.inf), np.empty(len(keys), np.uint32)
    for weight in np.unique(weights):
        nodes = np.flatnonzero(weights == weight)
        rendezvous(keys, salts[nodes], winners)
        for at in range(len(keys)):
            node = nodes[winners[at]]
            drawn = draw(splitmix(keys[at]), salts[node])
            time = -np.log(1 - np.int64(drawn >> np.uint64(11)) * 2.0**-53) / weight
            out[at] = node if time < earliest[at] else out[at]
            earliest[at] = min(time, earliest[at])


@jit
def multiprobe(keys: Any, probes: int, tokens: Any, owners: Any, starts: Any, out: Any) -> None:
    """Hash the keys, and find the point that is closest to any of their probes.

    `starts` has the first point of each of 2**16 buckets. `tokens` and `owners` end with their
    first items once more.
    """
    last = np.uint32(len(tokens) - 1)
    for at in range(len(keys)):
        state, least, closest = splitmix(keys[at]), ~np.uint64(0), last
        for _ in range(probes):
            probe = splitmix(state)
            state += GAMMA
            point = starts[probe >> np.uint64(48)]
            while tokens[point] < probe and point < last:
                point = np.uint32(point + 1)
            distance = tokens[point] - probe
            closest = point if distance < least else closest
            least = min(distance, least)
        out[at] = owners[closest]
