"""Real clusters for tests."""

from collections.abc import Generator, Iterator
from pathlib import Path

import pytest
from cluster.processes import Cluster, living


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """A test that takes `consensus` has a case for each algorithm."""
    own = str([mark.args[0] for mark in metafunc.definition.iter_markers("parametrize")])
    if "consensus" in metafunc.fixturenames and "consensus" not in own:
        metafunc.parametrize("consensus", ["raft", "paxos"])


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes in one datacenter, which the tests of a module share and leave whole."""
    with Cluster(tmp_path_factory.mktemp("cluster")) as shared:
        shared.start()
        yield shared


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """A failure comes with what the nodes wrote."""
    report = yield
    if report.failed:
        report.sections += [("nodes", cluster.logs()) for cluster in living()]
    return report


@pytest.fixture
def journals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the journals of transfers apart from those of the user and of other tests."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
