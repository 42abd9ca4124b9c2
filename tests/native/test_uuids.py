"""`uuid_keys` beside the standard library, at every level of SIMD."""

import random
import uuid

import numpy as np
import pytest

from ringleader._native import uuids as native
from ringleader._reference import uuids as reference
from ringleader.errors import KeyTypeError
from ringleader.keys import uuid_keys

SOME = random.Random(1)
#: Python keeps an int in digits of 30 bits, and exports one of up to 63 bits as a number.
IDS = [uuid.UUID(int=SOME.getrandbits(bits) | 1 << bits - 1) for bits in range(1, 129)]


class Derived(uuid.UUID):
    pass


@pytest.mark.parametrize(
    "form",
    [
        lambda id_: id_,
        str,
        lambda id_: id_.hex.upper(),
        lambda id_: id_.bytes,
        lambda id_: Derived(int=id_.int),
        lambda id_: [id_, str(id_), id_.bytes][id_.int % 3],
    ],
)
def test_each_form_gives_the_text_and_the_bytes(simd, form):
    keys = list(map(form, IDS))
    assert uuid_keys(keys, "text").tolist() == [str(id_).encode() for id_ in IDS]
    assert uuid_keys(keys, "bytes").tolist() == [id_.bytes for id_ in IDS]
    skip = np.arange(len(keys)) % 2 == 1
    wanted = [bytes(16) if skips else id_.bytes for id_, skips in zip(IDS, skip, strict=True)]
    assert uuid_keys(keys, "bytes", skip=skip).tolist() == wanted


@pytest.mark.parametrize("text", [str(IDS[-1]), IDS[-1].hex])
def test_one_wrong_character_is_refused_at_every_place(simd, text):
    for at, right in enumerate(text.encode()):
        for wrong in set(b"/:@G`g \x10\x80\xb0\xe1" + (b"a" if right == ord("-") else b"-")):
            key = text.encode()[:at] + bytes([wrong]) + text.encode()[at + 1 :]
            with pytest.raises(KeyTypeError, match="position 1 "):
                uuid_keys([text.encode(), key], "bytes")


@pytest.mark.parametrize("kernel", [native, reference])
@pytest.mark.parametrize("number", [-1, -(2**100), 2**128, 2**150, 1.5])
def test_a_uuid_that_was_given_an_invalid_number_is_not_packed(kernel, number):
    broken = uuid.UUID(int=1)
    object.__setattr__(broken, "int", number)
    assert not kernel.pack([IDS[0], broken], uuid.UUID, np.empty((2, 16), np.uint8))
