"""Cuts, compares and restamps blocks of accepted entries."""

from __future__ import annotations

from ringleader.consensus.log import Block, Log
from ringleader.limits import BLOCK_BYTES_MAX


def _scratch(block: Block) -> Log:
    """A log that holds `block` alone."""
    before = block.first - 1
    log = Log(before, block.term(block.first)) if before else Log()
    log.append_block(block)
    return log


def cut(block: Block, first: int, last: int) -> Block:
    """The entries `first` ... `last` of a block."""
    if first == block.first and last == block.last:
        return block
    return _scratch(block).block(first, last + 1, BLOCK_BYTES_MAX)


def lead(block: Block, other: Block, first: int) -> int:
    """The first slot from `first` where `other` has a higher ballot, else `block.last` + 1."""
    end = block.last + 1
    for slot in range(max(first, other.first), min(end, other.last + 1)):
        if other.term(slot) > block.term(slot):
            return slot
    return end


def restamped(block: Block, floor: int) -> Block:
    """`block`, with no ballot below `floor`."""
    before = block.first - 1
    log = Log(before, floor) if before else Log()
    for index in range(block.first, block.last + 1):
        log.append(
            max(block.term(index), floor), [bytes(block[index])], control=block.is_control(index)
        )
    return log.block(block.first, block.last + 1, BLOCK_BYTES_MAX)
