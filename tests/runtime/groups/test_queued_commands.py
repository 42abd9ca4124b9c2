"""What a replica accepts into its queue."""

from types import SimpleNamespace

from ringleader.runtime.groups.replica import Replica
from ringleader.services.store.machine.store import Store


def test_a_command_need_not_be_a_list():
    """The lock service queues structs, which only its own state machine understands."""
    dirty = []
    driver = SimpleNamespace(core=SimpleNamespace(id="a"), receive_all=None)
    replica = Replica(
        0, driver, Store(), None, on_dirty=dirty.append, on_refused=None, on_unknown=None
    )
    assert replica.enqueue(object(), None) == 1
    assert dirty == [replica]
