"""The kernel of the adapters for pymemcache and Kafka does what its reference does."""

import copy
from array import array
from random import Random
from types import ModuleType

import pytest

from ringleader._native import clients as native
from ringleader._reference import clients as reference

both = pytest.mark.parametrize("kernel", [native, reference], ids=["native", "reference"])


def test_murmur2_of_bytes_of_every_length() -> None:
    random = Random(1)
    for size in [*range(70), 1_000, 4_099]:
        data = random.randbytes(size)
        forms = [data, bytearray(data), memoryview(data), array("B", data), list(data)]
        assert {native.murmur2(form) for form in forms} == {reference.murmur2(data)}
        assert native.murmur2(memoryview(data)[::2]) == reference.murmur2(data[::2])


@pytest.mark.ci
def test_servers_of_names_and_keys_of_every_length_and_width() -> None:
    random = Random(2)
    for size in range(60):
        limit = random.choice([0x80, 0x100, 0x10000, 0x110000])
        key, *names = (
            "".join(chr(random.randrange(limit)) for _ in range(length))
            for length in (size, *range(9))
        )
        seed = random.getrandbits(32)
        ours, expected = native.Servers(tuple(names), seed), reference.Servers(tuple(names), seed)
        for each in (key, key.encode(errors="replace"), size, "\ud800" + key):
            assert ours.owner(each) == copy.deepcopy(ours).owner(each) == expected.owner(each)


@both
def test_of_equal_scores_the_larger_name_wins(kernel: ModuleType) -> None:
    equal = ("n\u0141", "n\u0241", "nA")  # their low bytes are the same
    assert kernel.Servers(equal, 0).owner("k") == "n\u0241"
    assert kernel.Servers(equal[::-1], 0).owner("k") == "n\u0241"
    assert kernel.Servers((), 0).owner("k") is None


@both
def test_the_partitioner_and_its_refusals(kernel: ModuleType) -> None:
    for key in (b"", b"a", b"\xff" * 7):
        expected = 10 + reference.murmur2(key) % 2**31 % 7
        assert kernel.partitioner(key, range(10, 17), []) == expected
    assert kernel.partitioner(None, [1, 2, 3], [2]) == 2
    assert kernel.partitioner(None, [3], []) == 3
    for key in ("text", 7, 1.5, [b"a"]):
        with pytest.raises(TypeError, match=r"must be bytes, not \w+; .* key_serializer"):
            kernel.partitioner(key, [0], [0])
    with pytest.raises(ZeroDivisionError, match="no partitions"):
        kernel.partitioner(b"k", [], [])
    with pytest.raises(IndexError):
        kernel.partitioner(None, [], [])
