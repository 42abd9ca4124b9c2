"""The plugin of pytest that puts each test into one tier, by its marks.

    @pytest.mark.ci                    all cases of this test run in CI
    @pytest.mark.daily("raft-1")       but the case with this id runs in `make test`
    @pytest.mark.daily(every=10)       or every tenth case of a large grid does
    pytestmark = pytest.mark.soak      the tests of this file run in `make soak`
    @pytest.mark.search("4")           but this case runs only in `make search`

A mark for some cases counts before a mark for all, and a test's mark before that of its file.
A test without a mark is daily. Where a test of real processes would run with Paxos in the soak, it
runs only in a search, unless a mark names that case.

With `-m`, that expression alone selects. Without it, a folder runs its daily tests, and a file or a
test that the command names runs whole.
"""

from collections import defaultdict
from pathlib import Path

import pytest

DAILY, CI, SOAK, SEARCH = TIERS = ("daily", "ci", "soak", "search")
#: The folders whose tests start nodes or members as real processes.
REAL = ("cluster/", "frameworks/", "replicated/")
#: The ids in marks that name no case.
UNKNOWN = pytest.StashKey[list[str]]()


def _id(item: pytest.Item) -> str:
    return item.name.partition("[")[2].removesuffix("]")


def _marks(item: pytest.Item) -> list[pytest.Mark]:
    return [mark for mark in item.iter_markers() if mark.name in TIERS]


def _is_paxos_twin(item: pytest.Item) -> bool:
    """Return whether this case repeats a test of real processes with Paxos."""
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    is_real = item.nodeid.removeprefix("tests/").startswith(REAL)
    return is_real and parameters.get("consensus") == "paxos"


def _tier(item: pytest.Item, place: int) -> str:
    """Return the tier of a test's case, which has this place among its cases."""
    marks = _marks(item)
    for mark in sorted(marks, key=lambda mark: TIERS.index(mark.name)):
        every = mark.kwargs.get("every")
        if _id(item) in mark.args or (every and place % every == every // 2):
            return mark.name
    tier = next((mark.name for mark in marks if not mark.args and not mark.kwargs), DAILY)
    return SEARCH if tier == SOAK and _is_paxos_twin(item) else tier


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Import no file that has nothing to run, so that it need not find its libraries."""
    tier = config.option.markexpr
    if tier in (CI, SOAK) and collection_path.match("test_*.py"):
        return f"mark.{tier}" not in collection_path.read_text("utf-8") or None
    return None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(
    session: pytest.Session, config: pytest.Config, items: list[pytest.Item]
) -> None:
    tests: dict[str, list[pytest.Item]] = defaultdict(list)
    for item in items:
        tests[item.nodeid.partition("[")[0]].append(item)
    config.stash[UNKNOWN] = [
        f"{name}[{id}]"
        for name, cases in tests.items()
        for mark in _marks(cases[0])
        for id in sorted({*mark.args} - {*map(_id, cases)})
    ]
    tiers = {it: _tier(it, place) for cases in tests.values() for place, it in enumerate(cases)}
    # `-m` looks at all marks of a test, its class and its file, so only the tier's own may stay.
    for node in {node for item in items for node in item.listchain()}:
        node.own_markers[:] = [mark for mark in node.own_markers if mark.name not in TIERS]
    kept, left = [], []
    for item in items:
        item.add_marker(tiers[item])
        is_kept = config.option.markexpr or tiers[item] == DAILY or session.isinitpath(item.path)
        (kept if is_kept else left).append(item)
    config.hook.pytest_deselected(items=left)
    items[:] = kept
