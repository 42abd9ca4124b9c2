"""Report calls that use the locale's encoding.  Usage: python .ci/text_encoding.py

Ruff's rule for this (PLW1514) checks `open`, but misses subprocesses, and `read_text` and
`write_text` of paths whose type it cannot infer.
"""

import ast
import sys
from collections.abc import Iterator
from pathlib import Path

FOLDERS = (".ci", "bench", "docs", "examples", "python", "tests")
#: How many positional arguments come before the encoding.
ENCODING_POSITION = {"read_text": 0, "write_text": 1}


def uses_the_locale(call: ast.Call) -> bool:
    keywords = {keyword.arg: ast.unparse(keyword.value) for keyword in call.keywords}
    if "encoding" in keywords or ast.unparse(call.func) == "formatter.write_text":  # click's help
        return False
    name = getattr(call.func, "attr", "")
    if name in ENCODING_POSITION:
        return len(call.args) <= ENCODING_POSITION[name]
    return keywords.get("text") == "True"


def findings() -> Iterator[tuple[Path, ast.Call]]:
    files = [path for folder in FOLDERS for path in sorted(Path(folder).rglob("*.py"))]
    for path in (Path("setup.py"), Path("pyx/building.py"), *files):
        for node in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.Call) and uses_the_locale(node):
                yield path, node


if __name__ == "__main__":
    lines = [f'{path}:{call.lineno}: add encoding="utf-8"' for path, call in findings()]
    sys.exit("\n".join(lines) or None)
