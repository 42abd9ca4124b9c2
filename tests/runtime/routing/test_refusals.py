"""The kinds of the router's errors, as a service sees them."""

from types import SimpleNamespace

import pytest
from support.node_group import NodeGroup

from ringleader.runtime.base import replies
from ringleader.runtime.base.replies import ReplyError
from ringleader.runtime.groups import reads, replica
from ringleader.runtime.routing import pending, router
from ringleader.runtime.routing.refusals import RefusalKind, refusal_kind

TIMEOUT = NodeGroup()["a"].router.timeout_error(0)
STALE = reads.stale_error("shard 0", SimpleNamespace(failed=None, restoring=False), 2.0, 1.0)


@pytest.mark.parametrize(
    ("error", "kind"),
    [
        (TIMEOUT, RefusalKind.NOT_APPLIED),
        (STALE, RefusalKind.NOT_APPLIED),
        (replica.BUSY, RefusalKind.NOT_APPLIED),
        (pending.UNANSWERED, RefusalKind.NOT_APPLIED),
        (router.FULL, RefusalKind.NO_SPACE),
        (router.REMOVED, RefusalKind.REMOVED),
        (pending.UNCERTAIN, RefusalKind.UNKNOWN),
        (replica.REPLY_LOST, RefusalKind.UNKNOWN),
        (ReplyError("NEWER an error of a later release"), RefusalKind.UNKNOWN),
    ],
)
def test_an_error_keeps_its_kind_between_nodes(error: ReplyError, kind: RefusalKind) -> None:
    assert refusal_kind(error) is kind
    assert refusal_kind(replies.unpack(replies.pack(error))) is kind
