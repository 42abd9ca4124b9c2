"""The snapshot that a node is receiving, without a core."""

from ringleader.consensus.incoming import IncomingSnapshot
from ringleader.consensus.membership import Membership
from ringleader.kernels import hashing

NAME = 7, 2, 6, hashing.crc32c(b"abcdef")


def test_a_restarted_node_goes_on_with_the_bytes_that_it_has_stored():
    incoming = IncomingSnapshot((*NAME, 4, hashing.crc32c(b"abcd")))
    assert incoming.add(b"ef")
    incoming.finish(Membership([1]))
    snapshot = incoming.complete
    assert (snapshot.index, snapshot.term, snapshot.checksum, incoming.name) == (
        7,
        2,
        NAME[3],
        None,
    )
    assert [(it.offset, it.data) for it in incoming.take_chunks()] == [(4, b"ef")]
    assert (incoming.take_complete(), incoming.take_complete()) == (snapshot, None)


def test_a_complete_snapshot_that_was_never_installed_is_fetched_again():
    assert IncomingSnapshot((*NAME, 6, NAME[3])).name is None


def test_a_wrong_checksum_drops_the_snapshot_and_its_last_chunk():
    incoming = IncomingSnapshot(None)
    incoming.begin(NAME)
    assert (incoming.add(b"abc"), incoming.add(b"xyz")) == (True, False)
    assert (incoming.name, incoming.received_bytes, len(incoming.chunks)) == (None, 0, 1)


def test_another_snapshot_or_a_later_commit_index_replaces_it():
    incoming = IncomingSnapshot(None)
    incoming.begin((5, 1, 9, 0))
    incoming.add(b"old")
    incoming.begin(NAME)
    assert (incoming.received_bytes, incoming.take_chunks()) == (0, [])
    incoming.drop_if_obsolete(6)
    assert incoming.name == NAME
    incoming.drop_if_obsolete(7)
    assert incoming.name is None
