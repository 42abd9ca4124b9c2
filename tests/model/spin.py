"""Compiles the models with Spin, and runs a search or follows a trace of the simulator."""

import re
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from model.steps import Step, Trace

MODELS = Path(__file__).parent
#: The sizes that the models have with -DREPLAY. Entries are appended before a step names them.
IDS_MAX, TERMS_MAX, INDEX_MAX = 20, 255, 15_000
ARGUMENTS = 6
#: A forbidden step is shown after this many steps that led to it.
STORY_STEPS = 40


def _run(*command: str | Path, folder: Path, text: str = "") -> str:
    done = subprocess.run(
        command, cwd=folder, input=text, capture_output=True, encoding="utf-8", check=False
    )
    assert done.returncode == 0, f"{command} failed:\n{done.stdout[-2000:]}{done.stderr}"
    return done.stdout


def _kinds(model: str) -> dict[str, int]:
    """Return a positive number for each kind of step that a model can follow."""
    names = re.findall(r"is_step\((\w+)\)", (MODELS / f"{model}.pml").read_text("utf-8"))
    return {name: kind for kind, name in enumerate(names, 1)}


def build(model: str, defines: str, folder: Path, optimize: str = "-O0") -> Path:
    """Compile the verifier of a model in `folder`. Spaces separate the macros in `defines`."""
    for source in MODELS.glob("*.pml"):
        shutil.copy(source, folder)
    macros = [*defines.split(), *(f"STEP_{name}={kind}" for name, kind in _kinds(model).items())]
    _run("spin", *(f"-D{it}" for it in macros), "-a", f"{model}.pml", folder=folder)
    options = ("-w", optimize, "-DSAFETY", "-DNOFAIR", "-DNOREDUCE")
    _run("cc", *options, "-o", "pan", "pan.c", folder=folder)
    return folder / "pan"


@dataclass(frozen=True)
class Result:
    """What a verifier has found. `violated` is the name of a property, or "" if all hold."""

    violated: str
    states: int
    output: str


def verify(verifier: Path, hash_bits: int = 23, text: str = "") -> Result:
    """Run a verifier. It fails unless it finds a counterexample or visits every state."""
    output = _run(
        verifier, "-E", "-n", "-m100000", f"-w{hash_bits}", folder=verifier.parent, text=text
    )
    violated = re.search(r"assertion violated +(.+?) \(at depth", output)
    if not violated:
        assert "errors: 0" in output, output[-2000:]
        assert not re.search("too small|not completed|out of memory", output), output[-2000:]
    states = re.search(r"(\S+) states, stored", output)
    return Result(violated[1] if violated else "", int(float(states[1])), output)


def counterexample(verifier: Path) -> str:
    """Return the steps that led to the violation which a verifier has just found."""
    output = _run(verifier, "-S", folder=verifier.parent)
    return output.partition("spin: trail ends")[0]


def _lines(trace: Trace) -> Iterator[str]:
    """Yield the steps of a trace with small numbers in place of ids, terms and values.

    This ends early if the trace outgrows the arrays of the model.
    """
    arguments = [it for _, step in trace.steps for it in step.arguments.items()]
    terms = sorted({it for key, it in arguments if key.endswith("term") and it > trace.first_term})
    ranks = {term: rank for rank, term in enumerate(terms, 1)}
    kinds = _kinds(trace.model)
    ids: dict[Any, int] = {}
    commands: dict[int, int] = {}

    def number(key: str, value: Any) -> int:
        if key in ("replica", "candidate"):
            return ids.setdefault(value, len(ids))
        if key in ("voters", "outgoing", "remaining"):
            return sum(1 << number("replica", it) for it in value)
        if key == "initial_disks":
            return sum(disk << 2 * node for node, disk in enumerate(value))
        if key.endswith("term"):
            return ranks.get(value, 0)
        if key == "index":
            return max(value - trace.first_index, 0)
        if key == "value" and isinstance(value, tuple):
            return 2 * number("voters", value) + 1
        if key == "value" and value is not None:
            return 2 * commands.setdefault(value, len(commands) + 1)
        return int(value or 0)

    for _, step in trace.steps:
        numbers = [number(*it) for it in step.arguments.items()]
        named = dict(zip(step.arguments, numbers, strict=True))
        if len(ids) > IDS_MAX or named.get("term", 0) > TERMS_MAX:
            return
        if named.get("index", 0) >= INDEX_MAX:
            return
        yield " ".join(map(str, (kinds[step.name], *numbers, *[0] * (ARGUMENTS - len(numbers)))))


class Objection(NamedTuple):
    """A step that a model forbids, and a text that shows it after the steps before it."""

    step: Step
    story: str


def follow(verifier: Path, trace: Trace) -> Objection | None:
    """Return the first step of a trace that the model forbids, or None if it allows all."""
    lines = [*_lines(trace)]
    result = verify(verifier, 10, "\n".join(lines))
    count = result.output.splitlines().count("step")
    if not result.violated:
        assert count == len(lines), result.output[-2000:]
        return None
    steps = trace.steps[:count][-STORY_STEPS:]
    story = [f"{at_us / 1e6:12.6f}  {step}" for at_us, step in steps]
    verdict = f"In {trace.title}, this is false at the last of these steps: {result.violated}"
    return Objection(steps[-1][1], "\n".join((verdict, *story)))
