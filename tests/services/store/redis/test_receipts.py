"""A worker's writes confirm its pop only when the last of them has succeeded."""

import socket
import sys
from unittest.mock import Mock

import pytest

from ringleader.runtime.base.callbacks import ignore
from ringleader.runtime.base.replies import Reply, ReplyError
from ringleader.runtime.groups.routing import CallbackWaiter
from ringleader.runtime.host import SYSTEM
from ringleader.runtime.membership.map.cluster_map import Policy
from ringleader.runtime.net.listener import keep_alive
from ringleader.services.store.redis.peer_watch import PeerWatch
from ringleader.services.store.redis.policy import StorePolicy
from ringleader.services.store.redis.presence import DELIVERIES
from ringleader.services.store.redis.receipts import Receipts
from ringleader.services.store.redis.redelivery import Redelivery


@pytest.mark.parametrize("outcome", [1, ReplyError("CLUSTERDOWN no leader")])
def test_a_heartbeat_before_the_record_of_a_job_confirms_nothing(outcome: Reply) -> None:
    now_s = 0.0
    receipts = Receipts(SYSTEM, lambda: now_s)
    receipts.note_pop()
    receipt = receipts.follow(1)
    receipt.sent_count = receipts.sent_count

    receipts.following_write(CallbackWaiter(ignore)).resolve(1)
    assert not receipts.has_moved_on(receipt)
    record = receipts.following_write(CallbackWaiter(ignore))
    now_s += 5
    assert not receipts.has_moved_on(receipt)
    record.resolve(outcome)
    now_s += 1
    assert receipts.has_moved_on(receipt) == (outcome == 1)
    receipts.note_pop()
    assert receipts.has_moved_on(receipt)


class Popper:
    """One client of a node, which has no other node until a test sets the time of a failure."""

    def __init__(self, blocks: bool = False, progress: object = None) -> None:
        self.now_s = 0.0
        router = Mock(clock=Mock(now_s=lambda: self.now_s))
        self.watch = PeerWatch(router, None, Mock())
        self.policy = Mock()
        host = Mock(random_bytes=bytes, progress_of=lambda transport: progress)
        self.redelivery = Redelivery(router, router.clock, host, self.watch, self.policy)
        self.client = Mock(receipts=None, database=1, host="a", blocker=blocks or None)

    def ask(self) -> None:
        """Send a pop that gets nothing, or whose attempt is yet to come."""
        self.redelivery.note_pop(self.client)

    def get(self, pop: bytes = b"LPOP") -> None:
        *_, waiter = self.redelivery.wrap(self.client, 1, [pop, b"q"], 0, CallbackWaiter(ignore))
        waiter.resolve(b"job")
        self.client.receipts.will_write(Mock(get_write_buffer_size=lambda: 0), 9, 1)

    def verdict(self, now_s: float) -> bool | None:
        self.now_s = now_s
        (delivery,) = self.redelivery.unsettled[0].open.values()
        return self.redelivery._verdict(delivery, committed_s=now_s, heard_s=now_s)


@pytest.mark.parametrize("has_heartbeat", [False, True])
@pytest.mark.parametrize(("pop", "confirmed_s"), [(b"LPOP", 1), (b"LMOVE", 3), (b"blmove", 3)])
def test_a_move_leaves_its_worker_time_to_fork(pop, confirmed_s, has_heartbeat):
    """RQ records its job on the child's connection, while that of the move is quiet."""
    (worker := Popper()).get(pop)
    if has_heartbeat:
        worker.client.receipts.following_write(CallbackWaiter(ignore)).resolve(1)
    assert [*map(worker.verdict, range(confirmed_s + 1))] == [None] * confirmed_s + [True]


@pytest.mark.parametrize(
    ("blocks", "asked_count", "host", "closed_s", "returns"),
    [
        (True, 2, "a", 1, True),
        (True, 1, "a", 1, False),
        (False, 2, "a", 1, False),
        (True, 2, "b", 1, False),
        (True, 2, "a", 0, False),
    ],
)
def test_an_unanswered_command_returns_only_what_its_own_worker_may_have_dropped(
    blocks, asked_count, host, closed_s, returns
):
    worker = Popper(blocks)
    for _ in range(asked_count):
        worker.ask()
    worker.get()
    worker.now_s = closed_s
    worker.client.receipts.end()
    worker.now_s = 1
    worker.watch.note_failure(1, host)
    assert worker.verdict(1) is not returns


@pytest.mark.parametrize(
    ("pop", "asked_s", "failed_s", "returns"),
    [
        pytest.param(b"BLPOP", [0, 1], 9, True, id="a worker"),
        pytest.param(b"BLPOP", [0, 1], 10.2, True, id="a worker, before the failure"),
        pytest.param(b"LMOVE", [0, 1], 9, True, id="a worker that moves"),
        pytest.param(b"BLPOP", [0, 1], 3, False, id="a worker, long after the failure"),
        pytest.param(b"BLPOP", [0], 9, False, id="its first pop"),
        pytest.param(b"BLPOP", [0, 9.5], 9, False, id="its second pop follows the failure"),
        pytest.param(b"LPOP", [0, 1], 9, False, id="it neither blocks nor moves"),
    ],
)
def test_the_failure_of_another_node_returns_only_the_element_of_a_worker(
    pop, asked_s, failed_s, returns
):
    worker = Popper(blocks=pop.startswith(b"B"))
    for worker.now_s in asked_s:
        worker.ask()
    worker.now_s = 10
    worker.get(pop)
    worker.client.receipts.end()
    worker.watch.failed_s = failed_s
    assert worker.verdict(13) is not returns


@pytest.mark.parametrize(
    ("error", "unsent_bytes", "closed_s", "has_arrived"),
    [
        (ConnectionResetError(), 0, 60.1, True),
        (ConnectionResetError(), 4, 60.1, False),
        pytest.param(ConnectionResetError(), 0, 65, False, id="its machine has restarted"),
        (TimeoutError(), 0, 60.1, False),
    ],
)
def test_a_reset_acknowledges_a_reply_however_long_the_client_has_waited(
    error, unsent_bytes, closed_s, has_arrived
):
    progress = Mock(acknowledged_bytes=lambda: 0, unsent_bytes=lambda: unsent_bytes)
    progress.sent_bytes.return_value = 0
    (worker := Popper(blocks=True, progress=progress)).ask()
    worker.now_s = 60
    worker.get(b"BLPOP")
    progress.sent_bytes.return_value, worker.now_s = 9, closed_s
    worker.client.receipts.transport_closed(error)
    worker.client.receipts.end()
    assert worker.verdict(70) is has_arrived


@pytest.mark.skipif(sys.platform != "linux", reason="Other systems name the options differently.")
def test_tcp_probes_a_client_only_while_it_waits_and_gives_up_no_sooner_then():
    def after(is_waiting: bool) -> list[int]:
        receipts.probe(Mock(get_extra_info={"socket": sock}.get), is_waiting)
        options = socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT
        idle_s, step_s, count = (sock.getsockopt(socket.IPPROTO_TCP, it) for it in options)
        timeout_s = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) // 1000
        return [idle_s, step_s, timeout_s or idle_s + count * step_s]

    receipts = Receipts(SYSTEM, lambda: 0)
    with socket.socket() as sock:
        keep_alive(sock)
        usual = [300, 100, 600]
        assert [*map(after, (False, True, False))] == [usual, [1, 1, 600], usual]


@pytest.mark.parametrize("database", [0, 1])
def test_a_pop_in_database_0_stands_in_the_way_of_a_split_even_if_it_gets_nothing(database):
    worker = Popper(blocks=True)
    worker.client.database = database
    worker.ask()
    assert worker.policy.note_pop.called == (not database)


@pytest.mark.parametrize("uses", ["pop script other pop", "script pop other", "pop pop script"])
def test_the_record_of_pops_hides_no_use_of_keys_from_the_refusal_of_a_split(uses):
    """An operator who hears only of the pops would move the queue, and force the split."""

    def change_map(request, _, done) -> None:
        policy.settings = Policy(one_shard_use=request.one_shard_use)
        done(Mock(outcome="done"))

    policy = StorePolicy(cluster := Mock(change_map=Mock(side_effect=change_map)))
    policy.has_one_shard = True
    for use in uses.split():
        policy.note_pop() if use == "pop" else policy.rely(use)
    assert policy.settings.one_shard_use == "script, and its pops are redelivered"
    assert cluster.change_map.call_count == 2


def test_a_node_without_clients_lists_the_databases_for_the_nodes_of_level_11():
    presence = Mock()
    PeerWatch(Mock(clock=Mock(now_s=lambda: 0)), None, presence).sweep([3])
    presence.set.assert_called_once_with(DELIVERIES, b"3", 1)


def test_the_nodes_are_watched_until_the_last_delivery_is_settled():
    router, watch = Mock(clock=Mock(now_s=lambda: 0)), Mock()
    redelivery = Redelivery(router, router.clock, Mock(random_bytes=bytes), watch, Mock())
    client = Mock(receipts=None, database=0, blocker=None)
    redelivery.wrap(client, 1, [b"LPOP", b"queue"], 0, CallbackWaiter(ignore))[-1].resolve(b"job")
    assert not redelivery.databases  # as after the request for a split
    redelivery.poll()
    assert watch.poll.called


@pytest.mark.parametrize(("nearly_full", "due_s"), [({1}, 0.1), ({0}, 0.02)])
def test_deliveries_are_settled_sooner_while_they_take_the_room_of_workers(nearly_full, due_s):
    router = Mock(clock=Mock(now_s=lambda: 0), nearly_full=nearly_full)
    redelivery = Redelivery(router, router.clock, Mock(random_bytes=bytes), Mock(), Mock())
    client = Mock(receipts=None, database=0, blocker=None)
    redelivery.wrap(client, 1, [b"LPOP", b"queue"], 0, CallbackWaiter(ignore))[-1].resolve(b"job")
    next(router.scheduler.add.call_args.args[0])
    assert router.clock.add.call_args.args[0] == due_s
