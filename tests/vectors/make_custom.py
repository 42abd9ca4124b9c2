"""Writes custom.json: saved custom rings, with the owners that a plain bisection gives."""

import json
from pathlib import Path

from placement.test_custom import function_of, points_of, walk

from ringleader.placement import CustomRing, Digest

RINGS = [
    (Digest("md5", 2, "big"), ">="),
    (Digest("sha256", 32, "big"), "<="),
    (Digest("murmur3_32", 4, "big", modulus=100_000, signed=True, seed=7), ">"),
    (Digest("murmur3_128", 8, "little", signed=True), "<="),
]

if __name__ == "__main__":
    samples = []
    for digest, search in RINGS:
        points, hash = points_of(digest, count=2), function_of(digest)
        owners = "".join(walk(points, hash(f"user:{number}"), search)[0] for number in range(100))
        saved = CustomRing(points, hash=digest, search=search).to_bytes().hex()
        samples.append({"hash": repr(digest), "search": search, "saved": saved, "owners": owners})
    text = json.dumps(samples, indent=1) + "\n"
    Path(__file__).with_name("custom.json").write_text(text, "utf-8")
