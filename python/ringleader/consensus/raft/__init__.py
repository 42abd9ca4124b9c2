"""The Raft consensus algorithm, as a core that does no input or output itself.

The algorithm is in `core`, its RPCs are in `messages`, and its settings are in `config`.

With witnesses, the group works while a quorum is up that includes a full replica which was *in
step* when the others failed: it stored within `election_ticks` what the leader sent
(`Status.peers[...].in_step`). The leader sends witnesses an entry only after every full voter in
step has it. So writes wait for the slower full replica. If it fails, they pause for
`election_ticks` and up to two heartbeats. Then new entries have one full copy: if the leader fails
too, the group waits for its return, but loses nothing. A leader that restarts alone with the
witness waits `election_ticks` before it commits.

A removed witness cannot return as a full member under its id.
"""

from ringleader.consensus import core as core_base
from ringleader.consensus import message, ready
from ringleader.consensus import progress as progress_base
from ringleader.consensus.membership import ConfChange, Membership
from ringleader.consensus.message import Message
from ringleader.consensus.raft import core, messages, progress
from ringleader.consensus.raft.config import Config
from ringleader.consensus.raft.core import Raft
from ringleader.consensus.raft.status import PeerStatus, Status
from ringleader.kernels import require_compiled

__all__ = ["ConfChange", "Config", "Membership", "Message", "PeerStatus", "Raft", "Status"]

require_compiled(message, ready, progress_base, core_base, messages, progress, core)
