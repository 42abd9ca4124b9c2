"""The generated reference lists and describes every public name, command, option and metric.

tests/repository/test_docs.py checks that its pages are up to date, and that their links resolve.
"""

import contextlib
import inspect
import json
import pkgutil
import re
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

import ringleader
from generators import api, limits, markup, source
from generators.public import Entry, Page, Section
from generators.signatures import signature
from ringleader import placement
from ringleader.cli.app import app

TESTS = Path(__file__).parents[1]
REFERENCE = TESTS.parent / "docs" / "reference"
#: These modules import large packages that the tests do not require.
OPTIONAL = ("ringleader.dask", "ringleader.numba", "ringleader.spark")


@pytest.fixture(scope="module")
def reference() -> api.Reference:
    return api.Reference()


@pytest.mark.ci
def test_every_public_name_has_a_docstring(reference: api.Reference) -> None:
    assert [path for path, doc in reference.docs().items() if not doc] == []


def test_every_public_member_is_in_the_reference(reference: api.Reference) -> None:
    assert reference.lacking() == []


def test_a_missing_inherited_member_is_noticed() -> None:
    entry = Entry("ringleader.live.Router", "close", without="state")
    lacking = api.Reference((Page("page", "Page", "", (Section("Names", (entry,)),)),)).lacking()
    assert lacking == ["ringleader.live.Router.owner", "ringleader.live.Router.stale"]


def test_a_missing_docstring_is_noticed(tmp_path: Path) -> None:
    path = tmp_path / "made_up.py"
    path.write_text("class A:\n    def bare(self): ...\n    def _own(self): ...\n", "utf-8")
    members = source.Module("made_up", path).members["A"].members
    assert {name: it.doc for name, it in members.items() if source.is_public(it)} == {"bare": ""}


@pytest.mark.parametrize("entry", [Entry("ringleader.Gone"), Entry("ringleader.Node", "gone")])
def test_a_public_name_cannot_vanish(entry: Entry) -> None:
    with pytest.raises(LookupError, match="is listed as public"):
        api.Reference((Page("page", "Page", "", (Section("Names", (entry,)),)),))


def test_every_public_name_of_placement_is_in_the_reference() -> None:
    page = "".join(path.read_text("utf-8") for path in REFERENCE.glob("api/placement*.md"))
    for name in {*placement.__all__, *ringleader.__all__} - {"__version__"}:
        assert re.search(rf"^from ringleader[\w.]* import {name}$", page, re.M), name


def test_the_source_is_read_as_python_runs_it(reference: api.Reference) -> None:
    """Each name can be imported by its path, and has the methods and parameters that are shown."""
    for item in reference.items:
        if item.path.startswith(OPTIONAL):
            continue
        real = pkgutil.resolve_name(item.path)
        for name, member in item.members.items():
            assert not isinstance(member.node, source.Function) or hasattr(real, name), item.path
        if inspect.isfunction(real) or hasattr(real, "__dataclass_fields__"):
            shown = signature("name", item.target)
            for parameter in inspect.signature(real).parameters:
                assert re.search(rf"[( *]{parameter}\b", shown), f"{item.path}: {parameter}"


def test_a_compiled_method_is_shown_with_its_public_types(reference: api.Reference) -> None:
    ring = next(item for item in reference.items if item.path == "ringleader.HashRing")
    assert signature("node", ring.members["node"]) == "def node(name: str) -> Node"


def test_a_locator_shows_its_lookups_and_then_its_changes(reference: api.Reference) -> None:
    ring = next(item for item in reference.items if item.path == "ringleader.HashRing")
    names = list(ring.members)
    assert names[:2] == ["get_node", "get_nodes"]
    assert names.index("lookup_replicas") < names.index("add_node")
    assert names.index("update_node") < names.index("vnodes")


def test_no_two_headings_of_a_page_have_the_same_anchor() -> None:
    for path in [*REFERENCE.glob("api/*.md"), REFERENCE / "cli.md"]:
        headings = re.findall(r"^##+ (.*)", path.read_text(encoding="utf-8"), re.M)
        anchors = [markup.anchor(heading) for heading in headings]
        assert len(set(anchors)) == len(anchors), path.name


def commands(group: click.Group, path: str) -> Iterator[tuple[str, click.Command]]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        yield f"{path} {name}", command
        if isinstance(command, click.Group):
            yield from commands(command, f"{path} {name}")


def test_every_command_and_option_is_in_the_reference() -> None:
    page = (REFERENCE / "cli.md").read_text(encoding="utf-8")
    page, common = page.split("\n## Common options\n")
    _, *parts = re.split(r"^#+ (ringleader .*)$", page, flags=re.M)
    sections = dict(zip(parts[::2], parts[1::2], strict=True))
    for path, command in commands(app, "ringleader"):
        rows = " ".join(re.findall(r"^\| `(-.*?)` \|", sections[path], re.M))
        for line in re.findall(r"^\[Common options\]\S+ (.*)", sections[path], re.M):
            for name in re.findall(r"`(.*?)`", line):
                assert re.search(rf"^\| `{name}[ `]", common, re.M), name
                rows += f" {name}"
        options = [it for it in command.params if isinstance(it, click.Option) and not it.hidden]
        for option in options:
            assert option.help, f"{path} {option.opts} has no help"
            assert set(option.opts) <= set(re.findall(r"-[\w-]+", rows)), path


def test_every_metric_of_a_real_node_is_in_the_reference() -> None:
    """tests/cluster/test_output_names.py has recorded these names from a running cluster."""
    recorded = json.loads((TESTS / "vectors" / "output-names.json").read_text(encoding="utf-8"))
    page = (REFERENCE / "metrics.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\| `(ringleader_\w+)` \| (\w+) \|.*\| (.*) \|$", page, re.M)
    listed = {
        f"{name.removesuffix('_total')} {kind.replace('info', 'gauge')}" for name, kind, _ in rows
    }
    assert {name for name in recorded["/metrics"] if " " in name} <= listed
    assert [name for name, _, meaning in rows if not meaning.endswith(".")] == []


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        ("STORE_KEY_BYTES_MAX", "64 KiB"),
        ("CELL_LISTING_BYTES_MAX", "1,000,000 bytes"),
        ("SCRIPT_BATCH_SECONDS", "10 ms"),
        ("OBJECT_KEY_MS", "24 hours"),
        ("SHARDS_MAX", "4,096"),
    ],
)
def test_a_limit_is_shown_in_its_unit(name: str, shown: str) -> None:
    assert limits.shown(name) == shown


@pytest.mark.parametrize(
    ("doc", "expected"),
    [
        ("From 2**8 to 2**9, not `a*b`.", r"From 2\*\*8 to 2\*\*9, not `a*b`."),
        ("**Time** of a *witness* at <path>", r"**Time** of a *witness* at \<path>"),
        ("Args:\n    a, b: one\n        two.", "**Arguments:**\n\n- `a`, `b`: one\n  two."),
        ("Returns:\n    A name.", "**Returns:** A name."),
        ("Try:\n\n    >>> 1\n    1", "Try:\n\n```pycon\n>>> 1\n1\n```"),
        ("::\n\n    ring.copy()", "```python\nring.copy()\n```"),
        (
            "term    the first\nvote    the next",
            "```text\nterm    the first\nvote    the next\n```",
        ),
        (" 9. One\n    more.\n10. Two.", "9. One\n   more.\n10. Two."),
        ("See docs/install.md.", "See [docs/install.md](../../install.md)."),
    ],
)
def test_a_docstring_becomes_markdown(doc: str, expected: str) -> None:
    assert markup.from_docstring(doc) == expected


@pytest.mark.ci
def test_every_public_function_has_a_signature(reference: api.Reference) -> None:
    """`inspect.signature` evaluates annotations, and fails on a name of `TYPE_CHECKING`."""
    functions = {}
    for path in reference.docs():
        if not path.startswith(OPTIONAL):
            with contextlib.suppress(AttributeError):  # an attribute of instances
                functions[path] = pkgutil.resolve_name(path)
    functions = {path: it for path, it in functions.items() if callable(it)}
    assert len(functions) > 300
    failed = []
    for path, function in functions.items():
        try:
            inspect.signature(function)
        except NameError:
            failed.append(path)
        except ValueError:  # it is written in C
            pass
    assert failed == []
