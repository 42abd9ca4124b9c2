"""A large plain field works and is named in the status, and a restart makes it a `Table`."""

import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from runtime.counter import TIMEOUT_S

from ringleader.replicated import DeadlineExceeded, Table, command, query, replicate
from ringleader.services.objects.kept import KeptItems


@dataclass
class Job:
    text: str = "some text"
    tries: int = 0


@dataclass
class Jobs:
    jobs: dict[int, Job] = field(default_factory=dict)

    @command(deadline=60)
    def fill(self, first: int, count: int) -> None:
        self.jobs.update({key: Job() for key in range(first, first + count)})

    @command(deadline=1)
    def retry(self, key: int) -> int:
        self.jobs[key].tries += 1
        return self.jobs[key].tries

    @command(deadline=0.1)
    def spin(self) -> None:
        while self.jobs:
            pass

    @query(deadline=1)
    def size(self) -> int:
        return len(self.jobs)


@dataclass
class LazyJobs(Jobs):
    jobs: Table[int, Job] = field(default_factory=Table)  # type: ignore[assignment]


@pytest.mark.soak
@pytest.mark.ci("20000")
@pytest.mark.parametrize("count", [20_000, 1_000_000])
def test_the_status_names_a_costly_field_until_it_is_a_table(tmp_path: Path, count: int) -> None:
    with replicate(Jobs, directory=tmp_path) as member:
        member.get("small").fill(0, 1000)
        assert (member.get("small").size(), member.status()["warnings"]) == (1000, [])
        for first in range(0, count, 10_000):
            member.get("large", timeout=600).fill(first, 10_000)
    for tries, cls in enumerate((Jobs, LazyJobs, Jobs), 1):
        with replicate(cls, directory=tmp_path) as member:
            large = member.get("large", timeout=600)
            assert (large.retry(5), large.size(), member.get("small").size()) == (
                tries,
                count,
                1000,
            )
            found = " ".join(it for it in member.status()["warnings"] if "Table" in it)
            assert (f"Jobs.jobs of an object has {count} items" in found) == (cls is Jobs)
            assert ("(the object 'large')" in found) == (cls is Jobs)
            assert (" ms on it: keep that data in a Table" in found) == (cls is Jobs)
            if tries == 3:
                member.delete("large")
                assert not [it for it in member.status()["warnings"] if "Table" in it]


@pytest.mark.ci
def test_only_the_method_itself_counts_towards_its_deadline(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def slow(name: str) -> None:
        work = getattr(KeptItems, name)

        def slowly(*args: Any) -> Any:
            time.sleep(1.3)
            return work(*args)

        monkeypatch.setattr(KeptItems, name, slowly)

    with replicate(Jobs) as member:
        (jobs := member.get(timeout=TIMEOUT_S)).fill(0, 1000)
        with pytest.raises(DeadlineExceeded):
            jobs.spin()
        slow("load")
        slow("save")
        assert (jobs.retry(1), jobs.size()) == (1, 1000)
