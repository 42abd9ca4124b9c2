"""Replicates a Python class over several machines, so that its objects survive their failures.

    @dataclass
    class Counter:
        total: int = 0

        @command
        def add(self, number: int) -> int:
            self.total += number
            return self.total

    with replicate(Counter, me="a", members=MEMBERS, directory="data", secret=SECRET) as member:
        print(member.get().add(5))
        member.wait()

A command returns once a majority has it on disk, and applies exactly once. A query is linearizable.
This needs `pip install 'ringleader[replicated]'`.
"""

# ruff: noqa: E402
from ringleader._internal.extras import require

require("replicated", "ringleader.replicated")

from ringleader.errors import (
    ArgumentError,
    DeadlineExceeded,
    HandleError,
    LeadershipLost,
    OutcomeUnknown,
    RemoteError,
    SchemaError,
    StateError,
    Unavailable,
    VersionError,
)
from ringleader.replicated.client import Client, connect
from ringleader.replicated.leading import AsyncLead, Lead
from ringleader.replicated.member import Member, replicate
from ringleader.replicated.settings import TlsFiles
from ringleader.runtime.config.cluster_secret import new_secret
from ringleader.services.objects.alarms import (
    AlarmInfo,
    cancel_alarm,
    get_alarm,
    list_alarms,
    set_alarm,
)
from ringleader.services.objects.containers import Table, TableQueue, TableSet
from ringleader.services.objects.context import now, object_name, random
from ringleader.services.objects.decorators import Watch, command, query
from ringleader.services.objects.hosting.client_tls import client_token
from ringleader.services.objects.records import StoredAs

__all__ = [
    "AlarmInfo",
    "ArgumentError",
    "AsyncLead",
    "Client",
    "DeadlineExceeded",
    "HandleError",
    "Lead",
    "LeadershipLost",
    "Member",
    "OutcomeUnknown",
    "RemoteError",
    "SchemaError",
    "StateError",
    "StoredAs",
    "Table",
    "TableQueue",
    "TableSet",
    "TlsFiles",
    "Unavailable",
    "VersionError",
    "Watch",
    "cancel_alarm",
    "client_token",
    "command",
    "connect",
    "get_alarm",
    "list_alarms",
    "new_secret",
    "now",
    "object_name",
    "query",
    "random",
    "replicate",
    "set_alarm",
]
