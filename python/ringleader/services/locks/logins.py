"""What a connection proves by ZooKeeper's `auth` request.

The user "default" has two identities: the digest of its password, as in ZooKeeper, and
`rights.DEFAULT`.  New ACLs store only the second.  So they survive a change of the cluster's
password, and its hash stays out of the log, of snapshots and of backups.
"""

from __future__ import annotations

import hashlib
import hmac

from ringleader.limits import CELL_IDENTITY_BYTES_MAX
from ringleader.locks import claims
from ringleader.services.locks import acl, paths
from ringleader.services.locks import commands as c
from ringleader.services.locks.commands import Identities
from ringleader.services.locks.group import Settings
from ringleader.services.locks.tree import Tree


def hashed(secret: bytes) -> bytes:
    return hashlib.sha256(secret).digest()


def log_in(
    settings: Settings, who: Identities, scheme: bytes, credential: bytes
) -> Identities | None:
    """The identities of a connection after this request; None if it fails."""
    if scheme != b"digest":  # an address or a certificate counts without being asked for
        return who if any(each.startswith(scheme + b":") for each in who) else None
    user, _, password = credential.partition(b":")
    known = {
        b"default": (settings.password, settings.second_password),
        b"super": (settings.super_password, settings.second_super_password),
    }
    wanted = [hashed(each) for each in known.get(user, ()) if each]
    if wanted and not sum(hmac.compare_digest(hashed(password), each) for each in wanted):
        return None
    more = [acl.digest(credential)]
    if wanted:
        more = [acl.SUPER] if user == b"super" else [acl.DEFAULT, *more]
    who = tuple(dict.fromkeys([*who, *more]))
    return who if sum(map(len, who)) <= CELL_IDENTITY_BYTES_MAX else None


def has_password(who: Identities) -> bool:
    """Whether the connection has shown one of the cluster's passwords."""
    return acl.DEFAULT in who or acl.SUPER in who


def for_log(who: Identities, operation: c.Operation, tree: Tree) -> Identities:
    """The identities that a write carries.  The digest of the cluster's password is left out,
    unless an ACL on its way names it: one from an older release, or from before the password."""
    if acl.DEFAULT not in who:
        return who
    digests, public = acl.split(who)
    if type(operation) in (c.Close, c.Fail):
        return public
    for part in operation.parts if type(operation) is c.Multi else [operation]:
        path = getattr(part, "path", b"/")
        if path.startswith(claims.HELD):  # the ACL that counts is that of some claim
            names = tree.children.get(lock := b"/" + path[len(claims.HELD) :].partition(b"/")[2])
            concerned = [paths.join(lock, next(iter(names)))] if names else []
        elif type(part) is c.Cache:
            concerned = list(paths.upwards(path))
        else:
            concerned = [path.removeprefix(claims.DELAY), paths.split(path)[0]]
        for each in concerned:
            node = tree.nodes.get(each)
            if node and node.acl and any(digest in node.acl for digest in digests):
                return who
    return public
