"""Adds new types and fields to wire.json. It refuses to change or drop a line of a schema.

PYTHONPATH=tests python tests/vectors/make_wire.py
"""

import json

from support.wire_formats import ROOTS, VECTORS, encode, recorded, samples, schema


def main() -> None:
    vectors = recorded()
    for root, kind in ROOTS.items():
        before, now = vectors.get(root, {}).get("schema", []), schema(kind)
        if lost := sorted({*before} - {*now}):
            raise SystemExit("\n".join([f'The format of "{root}" no longer has:', *lost]))
        if before != now:
            encoded = [encode(root, value) for value in samples(kind)]
            vectors[root] = {"schema": now, "samples": encoded}
    VECTORS.write_text(json.dumps(vectors, indent=1) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
