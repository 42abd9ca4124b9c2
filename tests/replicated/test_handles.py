"""Handles, watches, tasks and the life cycle of a member, on a temporary cluster of one."""

import asyncio
import copy
import gc
import json
import os
import random
import threading
import time
import warnings
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from replicated.members import HANDLES, UNBLOCKED, Counter, ReplayedCounter
from runtime.counter import wait_for
from support.waiting import until

from ringleader.errors import MisuseError, SettingError, SettingTypeError
from ringleader.replicated import (
    ArgumentError,
    AsyncLead,
    HandleError,
    Lead,
    LeadershipLost,
    Member,
    OutcomeUnknown,
    RemoteError,
    SchemaError,
    Unavailable,
    calls,
    leading,
    loop_calls,
    replicate,
)
from ringleader.services.objects.hosting import messages, watchdog


@pytest.fixture(scope="module")
def member() -> Iterator[Member[Counter]]:
    with replicate(Counter, shards=3) as started:
        started.wait_ready(30)
        yield started


@pytest.fixture
def counter(member: Member[Counter], request: pytest.FixtureRequest) -> Any:
    return member.get(request.node.name)


def log_length(member: Member[Any]) -> int:
    return sum(shard["applied"] for shard in member.status()["shards"])


def test_commands_and_queries(counter: Any) -> None:
    assert (counter.value(), counter.add(5), counter.add(number=2)) == (0, 5, 7)
    assert (counter.value(), counter.value.local(), counter.share(amount=70)) == (7, 7, 10)


def test_results_are_copies(counter: Any) -> None:
    counter.note("one").append("not replicated")
    assert counter.note("two") == ["one", "two"]


def test_names_are_independent_objects_in_all_shards(member: Member[Counter]) -> None:
    before = [shard["objects"] for shard in member.status()["objects"]["shards"]]
    assert [member.get(f"user:{n}").add(n) for n in range(30)] == [*range(30)]
    assert [member.get(f"user:{n}").value.local() for n in range(30)] == [*range(30)]
    after = [shard["objects"] for shard in member.status()["objects"]["shards"]]
    assert sum(after) - sum(before) == 30
    assert all(new > old for old, new in zip(before, after, strict=True))


def test_an_exception_reaches_the_caller_and_stops_nothing(counter: Any) -> None:
    with pytest.raises(KeyError, match="no such thing"):
        counter.fail()
    for form in (counter.share, counter.share.local):
        with pytest.raises(ZeroDivisionError):
            form(1)
    assert counter.add(1) == 1


def test_wrong_arguments_do_not_reach_the_log(member: Member[Counter], counter: Any) -> None:
    before = log_length(member)
    for args in (("5",), (), (1, 2)):
        with pytest.raises(ArgumentError):
            counter.add(*args)
    assert log_length(member) == before


def test_a_handle_refuses_all_but_commands_and_queries(counter: Any) -> None:
    for attribute, remedy in (
        ("total", "add a method with @query"),
        ("unmarked", "mark it with @command"),
        ("vaule", "did you mean 'value'"),
    ):
        with pytest.raises(HandleError, match=remedy):
            getattr(counter, attribute)
    with pytest.raises(HandleError, match="add a method with @command"):
        counter.total = 5
    with pytest.raises(HandleError, match="cannot be copied"):
        copy.copy(counter)
    assert not hasattr(counter.add, "local")
    assert "add" in dir(counter)


def test_bad_input_to_a_member(member: Any) -> None:
    for timeout in (0, -1, float("nan")):
        with pytest.raises(SettingError, match="above 0"):
            member.get(timeout=timeout)
    with pytest.raises(SettingTypeError, match="number of seconds"):
        member.get(timeout="5")
    with pytest.raises(ArgumentError):
        member.get(5)
    with pytest.raises(SettingTypeError, match="takes a function"):
        member.while_leader(None)
    with pytest.raises(MisuseError, match="only once"):
        member.start()
    with pytest.raises(MisuseError, match="not started"):
        replicate(Counter).get()
    with pytest.raises(SchemaError):
        replicate(int)
    assert member.get("patient", timeout=float("inf")).add(1) == 1


def test_a_command_cannot_call_a_handle(counter: Any) -> None:
    HANDLES[:] = [counter]
    with pytest.raises((MisuseError, RemoteError), match=r"a command called value\(\) on a handle"):
        counter.call_handle()


def test_concurrent_calls_share_log_entries(member: Member[Counter], counter: Any) -> None:
    async def add_all() -> list[int]:
        return await asyncio.gather(*(counter.add.aio(1) for _ in range(1000)))

    before = log_length(member)
    assert asyncio.run(add_all()) == [*range(1, 1001)]
    assert log_length(member) - before < 50
    before = log_length(member)
    with ThreadPoolExecutor(32) as pool:
        assert sorted(pool.map(counter.add, [1] * 640)) == [*range(1001, 1641)]
    assert log_length(member) - before < 320


def test_too_many_pending_calls_wait_in_line(
    member: Member[Counter], counter: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(loop_calls, "OBJECT_PENDING_CALLS_MAX", 4)
    seen, submit = [], member._calls.submit

    def counting(call: Any) -> None:
        seen.append(len(loop_calls.loop_calls()._pending))
        submit(call)

    async def add_all() -> None:
        tasks = [asyncio.create_task(counter.add.aio(1)) for _ in range(40)]
        await asyncio.sleep(0)
        for task in tasks[10:20]:
            task.cancel()
        assert await asyncio.gather(*tasks[:10], *tasks[20:]) == [*range(1, 31)]
        assert loop_calls.loop_calls().free == 4

    monkeypatch.setattr(member._calls, "submit", counting)
    asyncio.run(add_all())
    assert (len(seen), max(seen)) == (30, 4)


def test_a_cancelled_command_applies_at_most_once(member: Member[Counter], counter: Any) -> None:
    async def cancel() -> None:
        for number in range(20):
            task = asyncio.create_task(counter.note.aio(str(number)))
            await asyncio.sleep(0)
            task.cancel()
        *notes, last = await counter.note.aio("last")
        assert (notes, last) == (sorted({*notes}, key=int), "last")

    asyncio.run(cancel())
    assert member.status()["objects"]["pending"] == 0


def test_a_watch_yields_changes_and_skips_to_the_newest(counter: Any) -> None:
    watch = counter.value.watch()
    assert next(watch) == 0
    for _ in range(3):
        counter.add(1)
    assert next(watch) == 3
    with ThreadPoolExecutor(1) as pool:
        reader = pool.submit(next, watch)
        counter.note("the result stays")
        counter.add(1)
        assert reader.result(10) == 4
        reader = pool.submit(list, watch)
        watch.close()
        assert reader.result(10) == []


def test_a_watch_goes_on_after_an_exception(counter: Any) -> None:
    watch = counter.share.watch(10)
    with pytest.raises(ZeroDivisionError):
        next(watch)
    counter.add(5)
    assert next(watch) == 2


def test_a_forgotten_watch_is_unsubscribed(member: Member[Counter]) -> None:
    watch = member.get("forgotten").value.watch()
    next(watch)
    assert "forgotten" in member._calls.watchers
    del watch
    gc.collect()
    wait_for(lambda: "forgotten" not in member._calls.watchers, "the end of the subscription")


def test_status_and_metrics_count_by_method(member: Member[Counter], counter: Any) -> None:
    before = member.status()["objects"]["methods"]["fail"]
    with pytest.raises(KeyError):
        counter.fail()
    status = json.loads(json.dumps(member.status()))
    after = status["objects"]["methods"]["fail"]
    assert (after["calls"], after["errors"]) == (before["calls"] + 1, before["errors"] + 1)
    assert after["seconds"] > before["seconds"]
    assert {shard["version"] for shard in status["objects"]["shards"]} == {"Counter"}
    assert (status["ready"], status["problems"]) == (True, [])
    assert f'ringleader_object_errors_total{{method="fail"}} {after["errors"]}' in member.metrics()


def test_a_forked_child_is_told_to_connect(member: Member[Counter], counter: Any) -> None:
    watch = counter.value.watch()
    next(watch)
    uses = [member.get, member.status, member.wait, counter.value, counter.value.local]
    uses += [watch.__next__, lambda: asyncio.run(counter.add.aio(1))]
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        pid = os.fork()
    if not pid:
        refused = 0
        try:
            for use in uses:
                with pytest.raises(MisuseError, match="`connect`"):
                    use()
                refused += 1
            member.__exit__(None)
        finally:
            os._exit(refused)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == len(uses)
    assert counter.add(1) == 1


def test_malformed_messages_of_peers_are_dropped(member: Member[Counter], counter: Any) -> None:
    dice = random.Random(1)
    valid = [messages.ChecksumReport(2**40, 1, 2), messages.MemberInfo("x", "y", 1, False, False)]
    samples = [messages.encode(each) for each in valid]
    assert [*map(messages.decode, samples)] == valid
    assert messages.decode(messages.PREFIX + b"\x81\xa1x" + b"\x91" * 4000) is None
    for sample in samples * 200:
        at = dice.randrange(len(sample))
        samples.append(sample[:at] + dice.randbytes(dice.randrange(3)) + sample[at + 1 :])
    member._node.call(lambda: [member._service.receive("stranger", data) for data in samples])
    assert counter.add(1) == 1
    assert member.status()["warnings"] == member.status()["problems"] == []


@pytest.mark.ci
def test_asyncio() -> None:
    leads: list[AsyncLead[Counter]] = []

    async def task(lead: AsyncLead[Counter]) -> None:
        await lead.get().add.aio(10)
        leads.append(lead)
        await asyncio.Event().wait()  # it ignores `lost`, so the end of the block must cancel it

    async def read(watch: Any, seen: list[int]) -> None:
        async for value in watch:
            seen.append(value)

    async def main() -> None:
        seen: list[int] = []
        async with replicate(Counter) as member:
            counter = member.get()
            assert await counter.add.aio(5) == await counter.value.aio() == counter.value.local()
            for blocking in (counter.value, member.wait, counter.value.watch().__next__):
                with pytest.raises(MisuseError, match=r"would block.*(\.aio\(|async for)"):
                    blocking()
            assert await asyncio.to_thread(counter.value) == 5
            reader = asyncio.create_task(read(counter.value.watch(), seen))
            await until(lambda: seen)
            member.while_leader(task)
            await until(lambda: leads and 15 in seen)
            assert not await member.wait.aio(0.01)
            waiter = asyncio.create_task(member.wait.aio())
        await reader
        assert (seen, await waiter, leads[0].lost.is_set()) == ([5, 15], True, True)
        assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(main())


def test_a_leader_task_restarts_and_ends_with_the_member(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(leading, "OBJECT_TASK_RESTART_S", 0.01)
    leads: list[Lead[Counter]] = []

    def task(lead: Lead[Counter]) -> None:
        leads.append(lead)
        if len(leads) == 1:
            raise ValueError("a bug")
        lead.get().add(1)

    threads = {*threading.enumerate()}
    with replicate(Counter, shards=2) as member:
        counter, watch = member.get(), member.get().value.watch()
        member.while_leader(task)
        assert 1 in watch
        with pytest.raises(ArgumentError, match="fencing token"):
            leads[0].get("a")
    assert "a bug" in caplog.text
    assert (len(leads), leads[0].lost.is_set(), member.ready) == (2, True, False)
    assert list(watch) == []
    for use in (counter.value, counter.value.local, lambda: counter.add(1), member.status):
        with pytest.raises(Unavailable, match="has stopped"):
            use()
    assert member.wait()
    wait_for(lambda: {*threading.enumerate()} <= threads, "the end of the member's threads")


def test_a_newer_claim_fences_a_task(member: Member[Counter]) -> None:
    leads: list[Lead[Counter]] = []
    member.while_leader(leads.append)
    (old,) = wait_for(leads.copy, "the task")
    member._node.call(member._service.claim.release)
    wait_for(lambda: len(leads) == 2, "the next task")
    assert old.lost.is_set()
    assert leads[1].generation > old.generation
    with pytest.raises(LeadershipLost, match="was not sent"):
        old.get().add(1)
    old.lost.clear()  # as on a member that has not noticed yet
    with pytest.raises(LeadershipLost, match="was not applied"):
        old.get().add(1)
    assert leads[1].get().add(1) == 1


def test_a_replayed_command_that_never_returns(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(watchdog, "OBJECT_HANG_S", 0.2)
    for module in (calls, loop_calls):
        monkeypatch.setattr(module, "OBJECT_CALL_GRACE_S", 0.05)
    UNBLOCKED.clear()
    try:
        with replicate(ReplayedCounter) as member:
            member.get().add(1)
            counter = member.get(timeout=0.3)
            with pytest.raises(OutcomeUnknown):
                counter.block()
            wait_for(lambda: "block() at log index" in caplog.text, "the watchdog")
            assert "UNBLOCKED.wait()" in caplog.text
            with pytest.raises(Unavailable):
                asyncio.run(counter.value.aio())
            with pytest.raises(Unavailable, match="busy"):
                counter.value.local()
            assert not member.ready
            begun_s = time.monotonic()
        assert time.monotonic() - begun_s < 5
        assert "cannot stop until its process ends" in caplog.text
    finally:
        UNBLOCKED.set()
    assert member.wait(30)
