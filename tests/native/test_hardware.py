"""A release has no kernel that has never run on real hardware."""

import hashlib
import re
from pathlib import Path

import pytest

from ringleader import kernels

CSRC = Path(__file__).parents[2] / "csrc"
#: The digest of each level's source when its tests last passed on a processor that has it.
LAST_RUN = {"avx2": "201117a2c71a", "avx512": "c74d15ddbd9c"}


def digest(level: str, folder: Path = CSRC) -> str:
    """Return a digest of the C files that have code for this level, and of their headers."""
    texts = {path.name: path.read_text("utf-8") for path in folder.glob("*.[ch]")}
    names = [name for name, text in texts.items() if f"RL_TARGET_{level.upper()}" in text]
    for name in names:  # the list grows meanwhile
        included = re.findall(r'#\s*include "([\w.]+)"', texts[name])
        names += sorted((texts.keys() & included) - {*names})
    sources = [(name, texts[name]) for name in sorted(names)]
    return hashlib.sha256(ascii(sources).encode()).hexdigest()[:12]


@pytest.mark.soak
@pytest.mark.parametrize("level", LAST_RUN)
def test_a_level_runs_here_or_is_unchanged_since_it_has_run(level: str) -> None:
    levels = kernels.SIMD_LEVELS
    if level not in levels[: levels.index(kernels.simd_supported()) + 1]:
        assert digest(level) == LAST_RUN[level], (
            f"The kernels for {level} have changed, and this processor cannot run them. On one "
            """that can, run make test ARGS="tests/native -m 'daily or ci or soak'". """
            f"If that passes, put {digest(level)} into LAST_RUN."
        )


def test_only_a_kernel_of_the_level_or_its_headers_change_the_digest(tmp_path: Path) -> None:
    files = {"wide.c": '#include "a.h"\nRL_TARGET_AVX512', "a.h": '#include "b.h"', "b.h": ""}
    for name, text in (files | {"plain.c": '#include "a.h"'}).items():
        (tmp_path / name).write_text(text, "utf-8")
    for name in ("plain.c", *files):
        before = digest("avx512", tmp_path)
        with (tmp_path / name).open("a", encoding="utf-8") as file:
            file.write("\nint more;")
        assert (digest("avx512", tmp_path) != before) == (name in files)
