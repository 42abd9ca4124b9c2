"""The pages are true: their Python runs, their tables are the code's, their names are there."""

import ast
import doctest
import re
import subprocess
import sys
from functools import cache
from pathlib import Path
from types import ModuleType

import pytest

import generate
from generators import markup, roles
from ringleader import kernels, placement
from ringleader.consensus.config import CoreConfig
from ringleader.consensus.paxos import core as paxos
from ringleader.consensus.paxos.config import Config as PaxosConfig
from ringleader.consensus.raft import core as raft
from ringleader.consensus.raft.config import Config

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"


@pytest.mark.ci
def test_what_is_made_of_the_code_is_up_to_date() -> None:
    for path, text in generate.pages().items():
        assert path.read_text(encoding="utf-8") == text, f"run docs/generate.py: {path.name}"


@pytest.mark.parametrize("core", [raft, paxos], ids=["raft", "paxos"])
def test_every_transition_is_drawn(core: ModuleType) -> None:
    drawing = roles.roles_svg(core)
    assert drawing.count("marker-end") == len(core.TRANSITIONS)
    assert len(roles.roles(core).splitlines()) == len(core.TRANSITIONS)


@pytest.mark.parametrize("config", [Config, PaxosConfig])
def test_every_setting_is_described(config: type[CoreConfig]) -> None:
    heads = re.findall(r"^ +([a-z_, ]+): ", f"{CoreConfig.__doc__}{config.__doc__}", re.M)
    assert set(config.__dataclass_fields__) <= set(", ".join(heads).split(", "))


def run_examples(path: Path) -> None:
    """Each line after a prompt runs, and prints what the page shows."""
    failed, tried = doctest.testfile(str(path), module_relative=False, encoding="utf-8")
    assert failed == 0
    assert tried == len(re.findall(r"^ *>>> ", path.read_text(encoding="utf-8"), re.M)) > 0


@pytest.mark.ci("docs/reference/driver.md")
@pytest.mark.skipif(
    kernels.PURE, reason="the simulator takes long on the reference implementations"
)
@pytest.mark.parametrize(
    "page", ["README.md", "docs/reference/driver.md", "docs/internals/simulator.md"]
)
def test_the_python_of_a_page(page: str) -> None:
    run_examples(ROOT / page)


@pytest.mark.parametrize(
    "page",
    [
        "cluster-concepts.md",
        "howto/keys.md",
        "howto/log.md",
        "howto/move-data.md",
        "howto/router.md",
        "howto/share-files.md",
        "howto/switch.md",
        "reference/compiled.md",
    ],
)
def test_the_python_of_a_page_without_simulator(page: str) -> None:
    run_examples(DOCS / page)


PROGRAM = re.compile(r"^```python\n(# (\w+\.py)\n.*?)^```$.*?^```text\n(.*?)^```$", re.M | re.S)


@pytest.mark.skipif(
    kernels.PURE, reason="the simulator takes long on the reference implementations"
)
@pytest.mark.parametrize("page", ["start/ring.md", "start/cores.md", "start/log.md"])
@pytest.mark.ci("start/cores.md", "start/log.md")
def test_the_programs_of_a_page(page: str, tmp_path: Path) -> None:
    """Each is saved under the name in its first line, and prints what the page shows after it."""
    programs = PROGRAM.findall((DOCS / page).read_text(encoding="utf-8"))
    assert programs
    for source, name, shown in programs:
        (tmp_path / name).write_text(source, encoding="utf-8")
        command = [sys.executable, name]
        done = subprocess.run(
            command, cwd=tmp_path, capture_output=True, encoding="utf-8", check=False
        )
        assert done.stdout == shown, done.stderr


#: The designs that stand beside their code.
READMES = sorted((ROOT / "python").rglob("README.md"))
PAGES = [*sorted(DOCS.rglob("*.md")), *sorted(ROOT.glob("*.md")), *READMES]
PAGES += sorted(ROOT.glob("bench/*.md")) + sorted(ROOT.glob("deploy/*.md"))
PAGES += [ROOT / "tests" / "README.md"]


@pytest.mark.parametrize("core", ["raft", "paxos"])
def test_the_python_of_a_readme(core: str) -> None:
    run_examples(ROOT / "python" / "ringleader" / "consensus" / core / "README.md")


def test_the_architecture_names_every_readme() -> None:
    page = (DOCS / "internals" / "architecture.md").read_text(encoding="utf-8")
    named = set(re.findall(r"`([\w/]+/README\.md)`", page))
    assert named == {path.relative_to(ROOT / "python/ringleader").as_posix() for path in READMES}


@pytest.mark.ci
@pytest.mark.daily(every=11)
@pytest.mark.parametrize("path", PAGES, ids=lambda path: path.relative_to(ROOT).as_posix())
def test_a_page_is_whole(path: Path) -> None:
    """Blocks of code end, begin on lines of their own, and hold no headings; pictures are there,
    and so is what links lead to."""
    text = path.read_text(encoding="utf-8")
    inside = False
    for line in map(str.strip, text.splitlines()):  # blocks in a list are indented
        if line.startswith("```"):
            assert inside == (line == "```"), line
            inside = not inside
        else:
            assert not (inside and line.startswith("### ")), line
    assert not inside
    for target in re.findall(
        r"\]\(([^)\s]+)\)", re.sub(r"```.*?```|`[^`]*`", "", text, flags=re.S)
    ):
        if "://" not in target:
            file, _, anchor = target.partition("#")
            page = path.parent / file if file else path
            assert page.exists(), target
            if DOCS in path.parents:  # the built manual has only these files
                assert DOCS in page.resolve().parents, f"{target}: not in docs/"
            assert not anchor or anchor in anchors(page), target


@cache
def anchors(page: Path) -> set[str]:
    """Where links may lead to, on GitHub and in the built pages: the headings outside of code."""
    text = re.sub(r"^ *```.*?^ *```$", "", page.read_text(encoding="utf-8"), flags=re.M | re.S)
    return set(map(markup.anchor, re.findall(r"^#+ (.*)", text, re.MULTILINE)))


def listed(path: Path, title: str) -> list[str]:
    """The lines below a title in the text of a module."""
    return path.read_text(encoding="utf-8").split(title)[1].split("\n\n")[1].splitlines()


def functions(path: Path) -> set[str]:
    return {
        node.name
        for node in ast.walk(ast.parse(path.read_text("utf-8")))
        if isinstance(node, ast.FunctionDef | ast.ClassDef)
    }


@pytest.mark.parametrize(("rules", "count"), [("figure 2", 20), ("the lease", 8)])
def test_the_rules_are_where_the_core_says(rules: str, count: int) -> None:
    consensus = ROOT / "python" / "ringleader" / "consensus"
    known = set[str]().union(
        *(functions(consensus / "raft" / f"{name}.py") for name in ("core", "progress")),
        *(functions(consensus / f"{name}.py") for name in ("core", "driver", "ready")),
        *(functions(consensus / f"{name}.py") for name in ("config", "pointers", "read_only")),
        functions(ROOT / "python" / "ringleader" / "_reference" / "log.py"),
    )
    rows = [
        row[44:] for row in listed(consensus / "raft" / "core.py", f"Where the rules of {rules}")
    ]
    assert len(rows) >= count
    for row in rows:
        named = re.findall(r"[\w.]+", row)
        assert named, row
        for name in named:
            assert set(name.split(".")) <= known | {"Raft", "Driver", "Log"}, name


def test_what_is_compared_line_by_line_is_there() -> None:
    consensus = ROOT / "python" / "ringleader" / "consensus"
    rows = listed(consensus / "paxos" / "core.py", "Counterparts in")[1:]
    assert len(rows) >= 15
    for column, package in ((slice(26, 56), "raft"), (slice(56, None), "paxos")):
        known = set[str]().union(
            *(functions(consensus / package / f"{name}.py") for name in ("core", "messages"))
        )
        known |= {"term", "vote", "match", "window", *CoreConfig.__dataclass_fields__}
        words = (re.sub(r"\(.*?\)", "", row[column]) for row in rows)
        named = [name for each in words for name in re.findall(r"\w+", each)]
        assert len(named) > 15
        assert not set(named) - known, package


def test_the_way_of_a_set_leads_through_code_that_is_there() -> None:
    """docs/internals/node.md: each step names a file and a method of a class in it."""
    page = (DOCS / "internals" / "node.md").read_text(encoding="utf-8")
    steps = re.findall(r"^\| \d+ \| `([\w/]+\.py)`: `(\w+)\.(\w+)` \|", page, re.MULTILINE)
    assert len(steps) == 10
    for file, owner, method in steps:
        (path,) = (ROOT / "python" / "ringleader").rglob(file)
        (found,) = (
            node
            for node in ast.parse(path.read_text(encoding="utf-8")).body
            if isinstance(node, ast.ClassDef) and node.name == owner
        )
        assert method in {getattr(each, "name", None) for each in found.body}, f"{owner}.{method}"


def test_the_design_names_files_that_are_there() -> None:
    files = {path.relative_to(ROOT).as_posix() for path in ROOT.glob("[cept]*/**/*.*")}
    files |= {path.name for path in ROOT.glob("*.*")}
    for page in [*(DOCS / "internals").glob("*.md"), *READMES]:
        for name in re.findall(r"`([\w/]+\.(?:py|pyx|pyi|pxd|md|[ch]))`", page.read_text("utf-8")):
            assert any(file.endswith(f"/{name}") or file == name for file in files), name


def test_the_manuals_name_what_there_is() -> None:
    """`ringleader simulate --option`s, and files, that the pages speak of."""
    from click.testing import CliRunner

    from ringleader.cli.app import app

    options = CliRunner().invoke(app, ["simulate", "--help"]).output
    named = (
        "reference/driver.md",
        "internals/simulator.md",
        "../python/ringleader/sim/scenarios/README.md",
    )
    pages = "".join((DOCS / page).read_text("utf-8") for page in named)
    for option in re.findall(r"(?<=[ `])--[a-z][a-z-]+", pages):
        assert option.replace("--no-", "--") in options, option
    for path in re.findall(r"`((?:tests|examples|docs)/[\w/.]+\.\w+)`", pages):
        assert (ROOT / path).exists(), path


def test_every_set_of_faults_is_described() -> None:
    from ringleader.sim.profiles import FAULTS

    page = (DOCS / "internals" / "simulator.md").read_text(encoding="utf-8")
    assert {"none", "all", *re.findall(r"^- `(\w+)`: ", page, re.M)} == set(FAULTS)


def test_the_ring_file_loads(tmp_path: Path) -> None:
    page = (DOCS / "formats" / "saved.md").read_text(encoding="utf-8")
    (text,) = re.findall(r"```toml\n(.*?)```", page, re.S)
    (tmp_path / "ring.toml").write_text(text, encoding="utf-8")
    assert list(placement.load_ring(tmp_path / "ring.toml").names) == ["eu-1", "us-1"]


def test_no_page_owns_or_announces_at_the_top_of_a_module() -> None:
    """Any script that imported such a module would replace the worker."""
    checked = 0
    for page in [
        *DOCS.glob("howto/*.md"),
        *DOCS.glob("start/*.md"),
        DOCS / "reference/api/live.md",
    ]:
        for block in re.findall(r"^```python\n(.*?)^```", page.read_text("utf-8"), re.S | re.M):
            if not re.search(r"\b(live|aio)\.(own|announce)\(", block) or block.startswith(
                "async with"
            ):
                continue
            checked += 1
            for statement in ast.parse(block).body:
                source = ast.unparse(statement)
                if not re.match(r"@|def |async def |if __name__", source):
                    assert not re.search(r"\.(own|announce)\(", source), page.name
    assert checked
