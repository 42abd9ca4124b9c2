"""The clients on the host of a worker may use the reserve of a memory limit."""

from unittest.mock import Mock

from services.store.redis.conversation import Talk


def has_reserve(talk: Talk) -> bool:
    talk.line("SET k v")
    return talk.session.origin.has_reserve


def test_a_host_has_the_reserve_until_its_last_worker_leaves():
    other = Talk()
    first, second, elsewhere = (Talk(other.router, state=other.state) for _ in range(3))
    elsewhere.line("SELECT 1")
    assert not has_reserve(other)
    for worker in (first, first, second):
        worker.line("LPOP jobs")
    assert [*map(has_reserve, (first, other, elsewhere))] == [True, True, False]
    first.session.ending.close()
    first.session.ending.close()
    assert has_reserve(other)
    second.session.ending.close()
    assert not has_reserve(other)


def test_a_client_that_pops_and_leaves_visits_no_other_connection():
    worker = Talk()
    worker.state.sessions[0] = idle = Mock(host=worker.session.host)
    worker.line("LPOP jobs")
    worker.session.ending.close()
    assert not idle.mock_calls
