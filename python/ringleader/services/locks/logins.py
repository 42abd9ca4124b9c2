"""Authenticates connections by ZooKeeper's `auth` request.

The user "default" has two identities: the digest of its password, as in ZooKeeper, and
`acl.DEFAULT`. New ACLs store only the second. So they survive a change of the cluster's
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
from ringleader.services.locks.group import CellSettings
from ringleader.services.locks.tree import DataTree


def hash_secret(secret: bytes) -> bytes:
    """Return the SHA-256 hash of a password."""
    return hashlib.sha256(secret).digest()


def log_in(
    settings: CellSettings, identities: Identities, scheme: bytes, credential: bytes
) -> Identities | None:
    """Check the credential of an `auth` request. Return all identities that the connection has
    afterwards, or None if the request fails."""
    if scheme != b"digest":  # an address or a certificate counts without being asked for
        return identities if any(each.startswith(scheme + b":") for each in identities) else None
    user, _, password = credential.partition(b":")
    known = {
        b"default": (settings.password, settings.second_password),
        b"super": (settings.super_password, settings.second_super_password),
    }
    wanted = [hash_secret(each) for each in known.get(user, ()) if each]
    if wanted and not sum(hmac.compare_digest(hash_secret(password), each) for each in wanted):
        return None
    more = [acl.digest(credential)]
    if wanted:
        more = [acl.SUPER] if user == b"super" else [acl.DEFAULT, *more]
    identities = tuple(dict.fromkeys([*identities, *more]))
    return identities if sum(map(len, identities)) <= CELL_IDENTITY_BYTES_MAX else None


def has_password(identities: Identities) -> bool:
    """Return whether these identities include the user "default" or "super", which need one of the
    cluster's passwords."""
    return acl.DEFAULT in identities or acl.SUPER in identities


def for_log(identities: Identities, operation: c.Operation, tree: DataTree) -> Identities:
    """Return the identities that a write carries in the log.

    The hash of the cluster's password is left out, to keep it out of the log. It is included only
    if an ACL that the write must pass names that hash. Such an ACL was created by an older release,
    or before the password was set.
    """
    if acl.DEFAULT not in identities:
        return identities
    digests, public = acl.split_identities(identities)
    if type(operation) in (c.Close, c.Fail):
        return public
    for part in operation.parts if type(operation) is c.Multi else [operation]:
        path = getattr(part, "path", b"/")
        if path.startswith(claims.HELD):  # the ACL that counts is that of some claim
            names = tree.children.get(lock := b"/" + path[len(claims.HELD) :].partition(b"/")[2])
            affected = [paths.join(lock, next(iter(names)))] if names else []
        elif type(part) is c.Cache:
            affected = list(paths.path_and_ancestors(path))
        else:
            affected = [path.removeprefix(claims.DELAY), paths.split(path)[0]]
        for each in affected:
            node = tree.nodes.get(each)
            if node and node.acl and any(digest in node.acl for digest in digests):
                return identities
    return public
