"""The public names of the package, in the order in which the reference shows them.

This is the only list of them. `INTRODUCTION` says what is promised for a name that is listed here.
"""

from dataclasses import dataclass

#: Stands for every member whose name does not begin with an underscore.
ALL = "*"

#: The members through which the runtime and the parts of a core work together.
_CORE_HOOKS = (
    "terms_stay beat beat_answered take_messages round_acked quorum_due slack_ticks "
    "disk_slack_ticks disk_silent_ticks retention_used renew_lease limit_lease postpone_yielding "
    "write_off membership_at chosen_beyond is_membership_durable pending_membership"
)
_CORE = (
    "status change_config is_changing role commit applying last_applied stable round transferee "
    "repairing uncommitted_bytes has_lease deadline heard disk_hangs tick step campaign compact "
    "copying read_index set_priorities transfer propose forward has_ready ready advance persisted "
    "applied founding"
)
_DRIVER_HOOKS = "defers on_wake abandon_snapshot is_idle restart_timeouts"
#: `Disk` and `Storage` describe these methods for all classes that have them.
_DISK = "names create append sync sync_names settle rewrite open truncate rename delete"
_STORAGE = "failed load write takes_snapshots save_snapshot open_snapshot"
_GROUP_HOOKS = (
    "stored_commit save_pieces idle may_snapshot on_discard close_snapshot frees_segment unpin"
)

#: A class that finds nodes shows its lookups first, then its changes, and then the other members.
_LOOKUPS = (
    "get_node get_nodes get lookup_names lookup group_keys lookup_replicas handoffs local_first "
    "position subset lookup_subsets get_nodes_by_token lookup_tokens bucket buckets slot partition "
    "partitions holders assign_bounded get_node_instance get_node_hostname get_node_port "
    "get_node_weight get_node_pos get_server range iterate_nodes"
)
_CHANGES = (
    "add_node add_nodes remove_node remove_nodes set_weight set_nodes update_node replace_node "
    "replace append pop resize assign rebalance update discard_changes set_replicas set_overload "
    "set_min_move_seconds set_power regenerate"
)
LOCATOR_ORDER = (*_LOOKUPS.split(), *_CHANGES.split())

INTRODUCTION = """\
These pages describe every public class and function. A program that uses them keeps working with
the next release, unless its users gain from a break. The changelog then has the step to take.

All other names are private and can change. That includes everything in `ringleader.runtime`,
`ringleader.services`, `ringleader.node`, `ringleader.sim.scenarios`, `ringleader.cli`,
`ringleader._native` and `ringleader._reference`. The [command line](cli.md) is public, both as
`ringleader` and as `python -m ringleader`."""


@dataclass(frozen=True)
class Entry:
    """A public module, class, function or variable.

    Attributes:
        path: the import path.
        members: the public members of a module or a class, separated by spaces, or `ALL`.
        inherited: whether `ALL` includes the members of base classes.
        without: the members that are left out on purpose. A test finds any other that is missing.
        constructor: False for a class whose instances only the package creates.
        hidden: the arguments of the constructor that are left out.
        like: the import path of the class that describes all members of this protocol.
    """

    path: str
    members: str = ""
    inherited: bool = False
    without: str = ""
    constructor: bool = True
    hidden: str = ""
    like: str = ""


@dataclass(frozen=True)
class Section:
    title: str
    entries: tuple[Entry, ...]
    text: str = ""


@dataclass(frozen=True)
class Page:
    """A file in reference/api/.

    Attributes:
        summary: the sentence that the index shows.
        module: the module whose docstring opens the page. Without one, the summary opens it.
        qualified: whether every heading includes the name of the module.
        by_class: whether each class that has methods gets a file of its own.
        twin: an earlier page, to which this one refers for the members that both have.
    """

    name: str
    title: str
    summary: str
    sections: tuple[Section, ...]
    guides: str = ""
    module: str = ""
    qualified: bool = False
    by_class: bool = False
    twin: str = ""


PAGES = (
    Page(
        "placement",
        "ringleader.placement",
        summary="Hash rings and other locators decide which node owns a key, and plan how "
        "data moves when nodes change.",
        guides="See [the quick start](../../start/ring.md) and [how to place "
        "replicas](../../howto/keys.md#place-replicas).",
        by_class=True,
        sections=(
            Section(
                "Rings, nodes and replicas",
                (
                    Entry("ringleader.HashRing", ALL, inherited=True),
                    Entry("ringleader.Node", "with_weight"),
                    Entry(
                        "ringleader.Replicas",
                        "parse check choose handoffs",
                        without="across is_even rule",
                    ),
                    Entry("ringleader.Exclusion"),
                    Entry(
                        "ringleader.placement.RingStats",
                        "load peak_to_mean least_to_mean deviation",
                        without="of of_replicas expected",
                    ),
                    Entry("ringleader.placement.load_ring"),
                    Entry("ringleader.placement.load_locator"),
                    Entry("ringleader.placement.locator_from_bytes"),
                    Entry("ringleader.placement.Locator", ALL, like="ringleader.HashRing"),
                    Entry("ringleader.placement.BasicLocator", ALL),
                    Entry("ringleader.placement.Ranges", ALL),
                    Entry("ringleader.placement.Space"),
                    Entry("ringleader.placement.owners.NO_NODE"),
                ),
            ),
            Section(
                "Snapshots and compiled code",
                (
                    Entry("ringleader.Snapshot", ALL, inherited=True, constructor=False),
                    Entry("ringleader.get_include"),
                    Entry("ringleader.numba.owners"),
                    Entry("ringleader.numba.owner"),
                    Entry("ringleader.numba.snapshot_type"),
                ),
                "Every locator has the method `snapshot`. See [how to use it from compiled "
                "code](../compiled.md).",
            ),
            Section(
                "Mapped ring files",
                (
                    Entry("ringleader.save_mapped"),
                    Entry("ringleader.open_mapped"),
                    Entry("ringleader.MappedRing", "latest path", constructor=False),
                    Entry("ringleader.get_c_sources"),
                ),
                "See [how to share a ring](../compiled.md#share-a-ring-between-processes).",
            ),
            Section(
                "Moving data",
                (
                    Entry("ringleader.placement.moved"),
                    Entry("ringleader.placement.Movement", ALL, constructor=False),
                    Entry("ringleader.placement.KeyMovement", "count share", constructor=False),
                    Entry(
                        "ringleader.placement.Plan",
                        "phases transfer_count to_dict to_json",
                        constructor=False,
                    ),
                    Entry("ringleader.placement.Step", constructor=False),
                    Entry("ringleader.placement.plan_phases"),
                    Entry(
                        "ringleader.placement.Phase",
                        "readers writers lookup_readers lookup_writers outgoing without "
                        "left_behind",
                        constructor=False,
                    ),
                    Entry("ringleader.placement.Transfer", "select", constructor=False),
                    Entry("ringleader.placement.Drop", "select", constructor=False),
                    Entry("ringleader.placement.KeyTransfer", "select", constructor=False),
                    Entry("ringleader.placement.KeyDrop", "select", constructor=False),
                ),
                "Every locator has the method [`diff`](placement-hashring.md#hashringdiff), which "
                "returns a `Movement`. See [how to move data](../../howto/move-data.md).",
            ),
            Section(
                "Maglev, JumpHash and MultiProbe",
                (
                    Entry("ringleader.placement.Maglev", ALL, inherited=True),
                    Entry("ringleader.placement.JumpHash", ALL, inherited=True),
                    Entry("ringleader.placement.MultiProbe", ALL, inherited=True),
                ),
            ),
            Section(
                "Rendezvous, AnchorHash and MementoHash",
                (
                    Entry("ringleader.placement.Rendezvous", ALL, inherited=True),
                    Entry("ringleader.placement.AnchorHash", ALL, inherited=True),
                    Entry("ringleader.placement.MementoHash", ALL, inherited=True),
                    Entry("ringleader.placement.SampledStats", ALL, inherited=True),
                ),
                "[Placement formats](../../formats/placement.md) defines these algorithms.",
            ),
            Section(
                "Bounded loads",
                (
                    Entry("ringleader.placement.bounded"),
                    Entry("ringleader.placement.assign_bounded"),
                    Entry("ringleader.placement.bounded.capacities"),
                    Entry(
                        "ringleader.placement.BoundedLoads",
                        "c margin locator acquire release acquired diverted loads capacities "
                        "excess",
                    ),
                    Entry("ringleader.placement.BoundedKeys", ALL),
                    Entry("ringleader.placement.bounded_keys.Move"),
                ),
            ),
            Section(
                "Shuffle sharding",
                (
                    Entry("ringleader.placement.ShuffleShards", ALL),
                    Entry("ringleader.placement.Subset", ALL, inherited=True, constructor=False),
                    Entry("ringleader.placement.Overlap", "share most_shared", constructor=False),
                    Entry("ringleader.placement.SmallZoneWarning", constructor=False),
                ),
                "See [how to give each tenant its own "
                "servers](../../howto/router.md#give-each-tenant-its-own-servers).",
            ),
            Section(
                "Fixed partitions",
                (
                    Entry("ringleader.placement.partitions"),
                    Entry("ringleader.placement.Partitions", ALL, inherited=True),
                    Entry("ringleader.placement.Rebalance"),
                    Entry("ringleader.placement.partitions.Moves"),
                    Entry("ringleader.placement.PartitionStats", without="of of_replicas expected"),
                ),
            ),
            Section(
                "Formats of other systems",
                (
                    Entry("ringleader.placement.KetamaRing", ALL, inherited=True),
                    Entry("ringleader.placement.NginxRing", ALL, inherited=True),
                    Entry("ringleader.placement.EnvoyRing", ALL, inherited=True),
                    Entry("ringleader.placement.TokenRing", ALL, inherited=True),
                    Entry("ringleader.placement.RedisSlots", ALL, inherited=True),
                ),
                "[Placement formats](../../formats/placement.md) defines how each of these "
                "places keys.",
            ),
            Section(
                "A placement that your program has",
                (
                    Entry("ringleader.placement.CustomRing", ALL, inherited=True),
                    Entry("ringleader.placement.Digest", "needs_gil"),
                    Entry("ringleader.placement.FunctionLocator", ALL),
                ),
                "See [how to switch from another library](../../howto/switch.md).",
            ),
        ),
    ),
    Page(
        "compat",
        "ringleader.compat",
        summary="These classes replace the rings and partitioners of other Python libraries, "
        "and keep every key on its node.",
        guides="See [how to switch from another library](../../howto/switch.md).",
        module="ringleader.compat",
        qualified=True,
        sections=(
            Section(
                "pymemcache and Kafka",
                (
                    Entry("ringleader.compat"),
                    Entry("ringleader.compat.pymemcache", ALL),
                    Entry("ringleader.compat.kafka", ALL),
                ),
            ),
            Section(
                "uhashring, hashring and tooz",
                (
                    Entry("ringleader.compat.uhashring.HashRing", ALL, inherited=True),
                    Entry("ringleader.compat.uhashring.monkey.patch_memcache"),
                    Entry("ringleader.compat.hashring.HashRing", ALL),
                    Entry("ringleader.compat.tooz.HashRing", ALL),
                    Entry("ringleader.compat.tooz.UnknownNode"),
                ),
            ),
        ),
    ),
    Page(
        "engines",
        "Polars, DuckDB, Spark and Dask",
        summary="These modules look up the node of each row inside a data engine.",
        guides="See [how to place rows in an engine](../../howto/files.md).",
        qualified=True,
        sections=(
            Section(
                "Modules",
                (
                    Entry("ringleader.polars", ALL),
                    Entry("ringleader.duckdb", ALL),
                    Entry("ringleader.spark", ALL),
                    Entry("ringleader.dask", ALL),
                ),
            ),
        ),
    ),
    Page(
        "availability",
        "ringleader.availability",
        summary="This package computes how often reads and writes succeed when nodes and "
        "datacenters fail.",
        guides="See [how to estimate availability](../../howto/keys.md#estimate-availability).",
        sections=(
            Section(
                "Models and quorums",
                (
                    Entry(
                        "ringleader.availability.Model",
                        "live quorum availability blind sample estimate",
                        without="of",
                    ),
                    Entry("ringleader.availability.Availability", ALL),
                    Entry("ringleader.availability.avoids"),
                    Entry("ringleader.availability.avoids_exactly"),
                    Entry("ringleader.availability.better"),
                    Entry("ringleader.availability.assess"),
                    Entry("ringleader.availability.ranked"),
                    Entry("ringleader.availability.Choice", ALL),
                    Entry("ringleader.availability.quorums"),
                    Entry("ringleader.availability.meet"),
                    Entry(
                        "ringleader.availability.AtLeast",
                        without="holds nodes_survived words datacenters_survived survives",
                    ),
                    Entry(
                        "ringleader.availability.InEach",
                        without="holds nodes_survived words datacenters_survived survives",
                    ),
                    Entry("ringleader.availability.Estimate", "agrees_with", without="of"),
                ),
            ),
        ),
    ),
    Page(
        "replicated",
        "ringleader.replicated",
        summary="This package replicates an object of your own Python class over several "
        "processes.",
        guides="See [the quick start](../../start/consensus.md) and [how to write a "
        "class](../../howto/objects.md). The package also exports the "
        "[errors](errors.md) that calls raise.",
        sections=(
            Section(
                "Members and clients",
                (
                    Entry("ringleader.replicated.replicate"),
                    Entry("ringleader.replicated.command"),
                    Entry("ringleader.replicated.query"),
                    Entry("ringleader.replicated.now"),
                    Entry("ringleader.replicated.random"),
                    Entry("ringleader.replicated.object_name"),
                    Entry("ringleader.replicated.set_alarm"),
                    Entry("ringleader.replicated.cancel_alarm"),
                    Entry("ringleader.replicated.get_alarm"),
                    Entry("ringleader.replicated.list_alarms"),
                    Entry("ringleader.replicated.AlarmInfo", constructor=False),
                    Entry("ringleader.replicated.Table", ALL, inherited=True),
                    Entry("ringleader.replicated.TableSet", ALL, inherited=True),
                    Entry("ringleader.replicated.TableQueue", ALL, inherited=True),
                    Entry("ringleader.replicated.StoredAs"),
                    Entry("ringleader.replicated.Member", ALL, constructor=False),
                    Entry("ringleader.replicated.Watch", ALL, constructor=False),
                    Entry("ringleader.replicated.Lead", "get", constructor=False),
                    Entry("ringleader.replicated.AsyncLead", "get", constructor=False),
                    Entry("ringleader.replicated.connect"),
                    Entry("ringleader.replicated.Client", ALL, constructor=False),
                    Entry("ringleader.replicated.new_secret"),
                    Entry("ringleader.replicated.client_token"),
                    Entry("ringleader.replicated.TlsFiles"),
                ),
            ),
            Section(
                "Testing",
                (
                    Entry("ringleader.replicated.testing.check"),
                    Entry("ringleader.replicated.testing.local_members"),
                    Entry("ringleader.replicated.testing.advance_clock"),
                    Entry("ringleader.replicated.fixtures"),
                ),
            ),
        ),
    ),
    Page(
        "consensus",
        "ringleader.consensus",
        summary="This package has what Raft and Multi-Paxos share: the driver, the log, the "
        "quorums and the settings.",
        guides="See [how to use your own transport or storage](../driver.md).",
        module="ringleader.consensus",
        sections=(
            Section(
                "Running a core",
                (
                    Entry("ringleader.consensus"),
                    Entry(
                        "ringleader.consensus.Driver",
                        "restoring close wake tick receive receive_all propose read reads_now "
                        "change_config transfer pump take_snapshot",
                        without=_DRIVER_HOOKS,
                        hidden="slicer soon",
                    ),
                    Entry("ringleader.consensus.load_core"),
                    Entry("ringleader.consensus.Outcome"),
                    Entry("ringleader.consensus.driver.Storage", ALL),
                    Entry("ringleader.consensus.driver.Transport", ALL),
                    Entry("ringleader.consensus.driver.StateMachine", ALL),
                    Entry("ringleader.consensus.Recovered"),
                    Entry("ringleader.consensus.ConfChange", "leave_joint"),
                    Entry("ringleader.consensus.Membership", ALL),
                ),
            ),
            Section(
                "With asyncio",
                (
                    Entry("ringleader.consensus.aio"),
                    Entry(
                        "ringleader.consensus.aio.AsyncDriver",
                        "run close wake tick",
                        without=_DRIVER_HOOKS,
                    ),
                    Entry("ringleader.consensus.aio.propose"),
                    Entry("ringleader.consensus.aio.read"),
                    Entry("ringleader.consensus.aio.change_config"),
                ),
            ),
            Section("Settings", (Entry("ringleader.consensus.config.CoreConfig", "lease_ticks"),)),
            Section(
                "The log",
                (
                    Entry("ringleader.consensus.log"),
                    Entry("ringleader.consensus.Log", ALL),
                    Entry("ringleader.consensus.Block", ALL),
                    Entry("ringleader.consensus.Entries", ALL),
                    Entry("ringleader.consensus.Ragged", ALL),
                ),
            ),
            Section(
                "The output of a core",
                (
                    Entry(
                        "ringleader.consensus.ready",
                        "Ready HardState FoundedState Snapshot SnapshotChunk SnapshotSource "
                        "ReadState Placed",
                    ),
                ),
            ),
            Section(
                "Quorums",
                (
                    Entry(
                        "ringleader.consensus.quorum",
                        "Majority Flexible Joint QuorumSystem AtLeast",
                    ),
                ),
            ),
        ),
    ),
    Page(
        "raft",
        "ringleader.consensus.raft",
        summary="This package is the Raft algorithm, as a core that does no input or output "
        "itself.",
        guides="See [how to run Raft](../driver.md) and [the settings of all "
        "cores](consensus.md#coreconfig).",
        module="ringleader.consensus.raft",
        sections=(
            Section(
                "The core",
                (
                    Entry("ringleader.consensus.raft"),
                    Entry(
                        "ringleader.consensus.Raft", f"{_CORE} quiesce wake", without=_CORE_HOOKS
                    ),
                    Entry("ringleader.consensus.raft.Config", "lease_ticks"),
                    Entry("ringleader.consensus.raft.Status"),
                    Entry("ringleader.consensus.raft.PeerStatus"),
                ),
            ),
            Section(
                "Messages",
                (
                    Entry(
                        "ringleader.consensus.raft.messages",
                        ALL,
                        inherited=True,
                        without="append_entries accepted",
                    ),
                    Entry("ringleader.consensus.raft.wire", "encode decode"),
                    Entry("ringleader.consensus.wire"),
                    Entry("ringleader.consensus.wire.Codec", "encode decode"),
                ),
            ),
            Section(
                "Many groups",
                (
                    Entry(
                        "ringleader.consensus.raft.groups",
                        "RaftGroups Envelope NodeHeartbeat GroupsStatus NodeStatus",
                    ),
                ),
            ),
        ),
    ),
    Page(
        "paxos",
        "ringleader.consensus.paxos",
        summary="This package has Multi-Paxos for a log, and single-decree Paxos for one value.",
        guides="See [when to choose Multi-Paxos](../driver.md#multi-paxos).",
        module="ringleader.consensus.paxos",
        twin="raft",
        sections=(
            Section(
                "The core",
                (
                    Entry("ringleader.consensus.paxos"),
                    Entry("ringleader.consensus.paxos.MultiPaxos", _CORE, without=_CORE_HOOKS),
                    Entry("ringleader.consensus.paxos.Config"),
                    Entry("ringleader.consensus.paxos.Status"),
                    Entry("ringleader.consensus.paxos.PeerStatus"),
                ),
            ),
            Section(
                "Messages",
                (
                    Entry(
                        "ringleader.consensus.paxos.messages",
                        ALL,
                        without="Propose ProposeReply ReadReply ReadRequest TimeoutNow "
                        "accept accepted",
                    ),
                    Entry("ringleader.consensus.paxos.wire", "encode decode"),
                ),
            ),
            Section(
                "Single-decree Paxos",
                (
                    Entry(
                        "ringleader.consensus.paxos.decree", ALL, without="ROUND_JUMP_MAX TICKS_MAX"
                    ),
                ),
            ),
        ),
    ),
    Page(
        "locks",
        "ringleader.locks",
        summary="This client of the lock service offers locks, elections, watches and caches.",
        guides="See [how to use locks](../../howto/locks.md).",
        module="ringleader.locks",
        sections=(
            Section(
                "The client",
                (
                    Entry("ringleader.locks", "connect Contender Change Stat"),
                    Entry("ringleader.locks.Cell", ALL, inherited=True, constructor=False),
                    Entry("ringleader.locks.Held", ALL, inherited=True, constructor=False),
                    Entry("ringleader.locks.Election", ALL, inherited=True),
                    Entry(
                        "ringleader.locks.Cache", "get children on_change close", constructor=False
                    ),
                    Entry("ringleader.locks.Watch", "close", constructor=False),
                ),
            ),
        ),
    ),
    Page(
        "locks-aio",
        "ringleader.locks.aio",
        summary="This is the client of the lock service for asyncio.",
        guides="See [how to use locks](../../howto/locks.md).",
        module="ringleader.locks.aio",
        twin="locks",
        sections=(
            Section(
                "The client",
                (
                    Entry("ringleader.locks.aio.connect"),
                    Entry("ringleader.locks.aio.Cell", ALL, inherited=True, constructor=False),
                    Entry("ringleader.locks.aio.Held", ALL, inherited=True, constructor=False),
                    Entry("ringleader.locks.aio.Election", ALL, inherited=True),
                    Entry("ringleader.locks.aio.Cache", ALL, inherited=True, constructor=False),
                ),
            ),
        ),
    ),
    Page(
        "live",
        "ringleader.live",
        summary="A live ring follows a list of members that is kept in the lock service or in"
        " the store. Workers can also own their keys exclusively.",
        guides="See [how to give each key one owner](../../howto/owners.md).",
        module="ringleader.live",
        sections=(
            Section(
                "Live rings",
                (
                    Entry("ringleader.live", ALL, without="LiveRing Member Owner Router own route"),
                    Entry("ringleader.live.LiveRing", ALL, constructor=False),
                    Entry("ringleader.live.Member", ALL, constructor=False),
                ),
            ),
            Section(
                "Exclusive owners",
                (
                    Entry("ringleader.live.own"),
                    Entry("ringleader.live.Owner", ALL, inherited=True, constructor=False),
                    Entry("ringleader.live.route"),
                    Entry("ringleader.live.Router", ALL, inherited=True, constructor=False),
                ),
            ),
            Section(
                "asyncio",
                (
                    Entry("ringleader.live.aio.own"),
                    Entry("ringleader.live.aio.Owner", ALL, inherited=True, constructor=False),
                    Entry("ringleader.live.aio.route"),
                    Entry("ringleader.live.aio.Router", ALL, inherited=True, constructor=False),
                ),
            ),
        ),
    ),
    Page(
        "storage",
        "ringleader.storage",
        summary="This package keeps the logs and snapshots of consensus groups on disk or in "
        "memory.",
        guides="See [how to use your own transport or storage](../driver.md).",
        sections=(
            Section(
                "A log without consensus",
                (
                    Entry("ringleader.storage.DurableLog", ALL),
                    Entry("ringleader.storage.Loss", constructor=False),
                    Entry("ringleader.storage.SalvageWarning"),
                ),
            ),
            Section(
                "Logs and disks",
                (
                    Entry(
                        "ringleader.storage.wal.Wal",
                        "load groups group drop flush mark",
                        without="shrink is_saving idle segment_count pinned_segments batch_count "
                        "waiting segment_name is_segment_full roll",
                        hidden="resumes",
                    ),
                    Entry(
                        "ringleader.storage.wal.GroupLog",
                        "stored_position mark",
                        without=f"{_STORAGE} {_GROUP_HOOKS}",
                    ),
                    Entry(
                        "ringleader.storage.wal.GroupStorage",
                        "load",
                        without=f"{_STORAGE} {_GROUP_HOOKS}",
                    ),
                    Entry(
                        "ringleader.storage.directory.Directory",
                        "fileno poll wait close",
                        without=f"{_DISK} read_watermark write_watermark sync_watermark "
                        "free_spares make_room make_room_for_snapshot",
                        hidden="frugal advice",
                    ),
                    Entry("ringleader.storage.files", "Disk Reader"),
                    Entry(
                        "ringleader.storage.memory.MemoryStorage",
                        without=f"{_STORAGE} stored_position",
                    ),
                    Entry("ringleader.storage.memory.MemoryDisk", without=_DISK),
                    Entry(
                        "ringleader.storage.record.LogIdentity", without="to_bytes from_bytes tag"
                    ),
                ),
            ),
        ),
    ),
    Page(
        "sim",
        "ringleader.sim",
        summary="The simulator tests consensus and your state machines in virtual time, with "
        "injected faults.",
        guides="See [how to test a state machine](../driver.md#test-the-machine-under-faults).",
        sections=(
            Section(
                "Runs and checks",
                (
                    Entry("ringleader.sim.user", "simulate Findings"),
                    Entry("ringleader.sim.runner.Report", constructor=False),
                    Entry("ringleader.sim.runner.Failure", constructor=False),
                ),
            ),
        ),
    ),
    Page(
        "reference",
        "ringleader.reference",
        summary="The log and the ring in plain Python cross-check the compiled ones.",
        guides="See [the guide](../../howto/log.md#cross-check-against-the-reference).",
        module="ringleader.reference",
        sections=(Section("The ring", (Entry("ringleader.reference.Ring", ALL),)),),
    ),
    Page(
        "hashing",
        "ringleader.hashing",
        summary="These functions hash one key or a whole column of keys.",
        module="ringleader.hashing",
        sections=(Section("Functions", (Entry("ringleader.hashing", ALL),)),),
    ),
    Page(
        "keys",
        "ringleader.keys",
        summary="This module defines which values are keys, and reads columns of them.",
        module="ringleader.keys",
        sections=(
            Section(
                "Functions", (Entry("ringleader.keys", "as_column key_bytes uuid_keys compute"),)
            ),
        ),
    ),
    Page(
        "errors",
        "ringleader.errors",
        summary="This module has every exception that ringleader raises.",
        module="ringleader.errors",
        sections=(Section("Exceptions", (Entry("ringleader.errors", ALL),)),),
    ),
)
