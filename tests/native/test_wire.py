"""The codec of messages and its reference: the same bytes, messages and refusals."""

import pickle
import random
import struct
from itertools import product
from types import SimpleNamespace

import pytest
from support.scale import seeds

from ringleader._native import wire as native
from ringleader._reference import wire as reference
from ringleader.consensus.log import Block
from ringleader.consensus.paxos import wire as paxos_wire
from ringleader.consensus.raft import wire as raft_wire
from ringleader.consensus.wire import _FORMS
from ringleader.errors import FormatError
from ringleader.hashing import crc32c


class Fields(SimpleNamespace):
    """A message that takes any values, unlike the compiled ones."""

    def __init__(self, *values):
        super().__init__(**{f"f{at}": value for at, value in enumerate(values)})


def codecs(forms, bytes_max=2**30):
    for kernel in (native, reference):

        class Codec(kernel.CodecBase):
            _unnumbered = _unknown = staticmethod(lambda what: FormatError(f"no kind: {what}"))

        codec = Codec()
        codec._open([(7, Fields, [f"f{at}" for at in range(len(forms))], forms)], Block, bytes_max)
        yield codec


def value_of(form, rng):
    data = rng.randbytes(rng.choice([0, 1, 9, 300]))
    return rng.choice(
        {
            "i": [1, 2**63 - 1, "a", "é" * 127 + "x", "n\0"],
            "n": [0, -1, 300, 2**63 - 1, -(2**63), rng.getrandbits(62)],
            "f": [False, True],
            "s": [data],
            "b": [None, Block.pack(5, 2, [data, b"x"])],
            "p": [(), (data,), (b"", data, b"y")],
        }[form]
    )


def result(call, argument):
    """What a call returns, or its error. Python words the reason why a value does not fit."""
    try:
        return call(argument)
    except FormatError as error:
        return type(error), str(error).partition(" cannot be encoded")[0]


def sealed(data):
    rest = data[4:8] + struct.pack("<Q", len(data)) + data[16:]
    return struct.pack("<I", crc32c(rest)) + rest


@pytest.mark.ci
@pytest.mark.parametrize("seed", seeds(range(2), 50))
def test_random_messages_and_damaged_ones_are_read_alike(seed):
    rng, accepted, refused = random.Random(seed), 0, set()
    for _ in range(60):
        forms = "ii" + "".join(rng.choices("infsbp", k=rng.choice([0, 1, 3, 6, 14, 15, 30])))
        ours, plain = codecs(forms)
        message = Fields(*(value_of(form, rng) for form in forms))
        data = ours.encode(message)
        assert data == plain.encode(message)
        assert ours.decode(data) == plain.decode(bytearray(data)) == message
        for _ in range(20):
            bad = bytearray(data)
            at = rng.randrange(min(len(bad), rng.choice([60, len(bad)])))
            bad[at : at + rng.choice([0, 1, 1, 1, 4, len(bad)])] = rng.choice(
                [b"", b"\0", b"\1", b"\2", b"\xff", b"\xff" * 4, rng.randbytes(1)]
            )
            bad = sealed(bytes(bad)) if len(bad) >= 16 and rng.random() < 0.9 else bad
            found = result(ours.decode, bad)
            assert found == result(plain.decode, bad)
            if isinstance(found, Fields):
                assert ours.encode(found) == bad
                accepted += 1
            else:
                refused.add(found[1][:14])
    assert accepted
    assert len(refused) >= 10


@pytest.mark.parametrize("form", "infsbp")
def test_odd_values_are_written_or_refused_alike(form):
    ours, plain = codecs(form)
    block, wide = Block.pack(1, 1, [b"x"]), memoryview(bytes(range(8))).cast("I")
    odd = [None, True, 0, 3, -1, 2**63, -(2**63) - 1, 1.0, "", "x" * 256, "\ud800", b"", b"ab"]
    odd += [bytearray(b"ab"), wide, [], [b"a", bytearray(b"b"), wide], ["a"], [None], bytes(block)]
    for value in odd:
        assert result(ours.encode, Fields(value)) == result(plain.encode, Fields(value)), value
    assert result(ours.encode, 5) == result(plain.encode, 5) == (FormatError, "no kind: 5")


@pytest.mark.parametrize("wire", [raft_wire, paxos_wire])
def test_the_messages_of_the_cores_are_those_that_their_constructors_make(wire):
    """The kernel reaches the fields of compiled messages without Python's help."""
    rng, plain = random.Random(1), reference.CodecBase()
    layouts = [
        (number, kind, kind.FIELDS, "".join(_FORMS.get(name, "n") for name in kind.FIELDS))
        for number, kind in wire.KINDS.items()
    ]
    plain._open(layouts, Block, 2**30)
    for (_, kind, _, forms), zeros in product(layouts, ["n", *[""] * 5]):
        message = kind(*(0 if form == zeros else value_of(form, rng) for form in forms))
        data = wire.encode(message)
        assert data == plain.encode(message)
        assert repr(wire.decode(data)) == repr(plain.decode(data)) == repr(message)
        for size in rng.sample(range(16, len(data)), 5):
            cut = sealed(data[:size])
            assert result(wire.decode, cut) == result(plain.decode, cut)


def test_the_largest_message():
    for codec in codecs("s", bytes_max=100):
        assert len(codec.encode(Fields(bytes(80)))) == 100
        with pytest.raises(FormatError, match="101 bytes: at most 100"):
            codec.encode(Fields(bytes(81)))


@pytest.mark.parametrize("count", [10, 1000, 100_000])
def test_messages_of_any_size(count, simd):
    commands = tuple(b"%d" % number for number in range(count))
    message = Fields(commands, Block.pack(1, 1, commands))
    codec, _ = codecs("pb")
    data = codec.encode(message)
    assert (codec.decode(data), sealed(data)) == (message, data)


@pytest.mark.parametrize("wire", [raft_wire, paxos_wire])
def test_the_functions_can_be_sent_to_another_process(wire):
    message = wire.m.TimeoutNow(1, 2, 3)
    encode, decode = pickle.loads(pickle.dumps((wire.encode, wire.decode)))
    assert decode(data=encode(message=message)) == message
