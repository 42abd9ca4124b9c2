"""Writes shuffle.json: golden vectors of shuffle sharding, made without ringleader.

Hashes come from the package xxhash, and times from the logarithm of the standard library.
"""

import json
import math
from pathlib import Path
from typing import Any

import xxhash

MASK = 2**64 - 1
KEYS = ["", "a", "user:42", "日本語", "session:7", "acme"]


def mix(value: int, salt: int) -> int:
    x = (value ^ salt) * 0xBF58476D1CE4E5B9 & MASK
    return (x ^ x >> 32) * 0x94D049BB133111EB & MASK


def rehash(value: int) -> int:
    z = (value + 0x9E3779B97F4A7C15) & MASK
    z = (z ^ z >> 30) * 0xBF58476D1CE4E5B9 & MASK
    z = (z ^ z >> 27) * 0x94D049BB133111EB & MASK
    return z ^ z >> 31


def vector(nodes: list[tuple[str, float, str]], size: int, seed: int) -> dict[str, Any]:
    def hashed(text: str) -> int:
        return xxhash.xxh3_64_intdigest(text.encode(), seed)

    tenants = {}
    for tenant in ("acme", "", "globex", "é", "42"):
        times = sorted(
            (-math.log1p(-mix(hashed(tenant), hashed(name)) / 2**64) / weight, name, zone)
            for name, weight, zone in nodes
            if weight
        )
        rounds = [sum(it[2] == zone for it in times[:at]) for at, (_, _, zone) in enumerate(times)]
        subset = [name for _, (_, name, _) in sorted(zip(rounds, times, strict=True))[:size]]
        values = [hashed(key) ^ rehash(hashed(tenant)) for key in KEYS]
        owners = [min((mix(value, hashed(it)), it) for it in subset)[1] for value in values]
        tenants[tenant] = [" ".join(subset), " ".join(owners)]
    return {"nodes": nodes, "size": size, "seed": seed, "keys": KEYS, "tenants": tenants}


if __name__ == "__main__":
    vectors = [
        vector([(f"gpu-{at}", 1, "") for at in range(8)], 2, 0),
        vector([(f"n{at}", 1, "abc"[at % 3]) for at in range(30)], 5, 7),
        vector([(f"n{at}", at % 4 / 2, "aaaab"[at % 5]) for at in range(15)], 8, 2**64 - 1),
    ]
    text = "[\n" + ",\n".join(map(json.dumps, vectors)) + "\n]\n"
    Path(__file__).with_name("shuffle.json").write_text(text, encoding="utf-8")
