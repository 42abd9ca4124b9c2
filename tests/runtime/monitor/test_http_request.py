"""The parser of HTTP requests: what it accepts, what it refuses, and damaged input."""

import random
from collections import Counter

import pytest

from ringleader.limits import HTTP_HEADERS_MAX, HTTP_REQUEST_BYTES_MAX
from ringleader.runtime.monitor.http_request import (
    BadRequestError,
    HttpRequest,
    RedisClientError,
    RequestReader,
)

GET = b"GET / HTTP/1.1\r\n"
GOOD = [
    (GET + b"\r\nbody", "/", {}),
    (b"\r\n\r\nGET /a?b HTTP/1.0\r\nHost:\t x \r\n\r\n", "/a?b", {"host": "x"}),
    (b"GET /a HTTP/1.1\nA: 1\na: \xe9\n\n", "/a", {"a": "1, é"}),
    (b"GET HTTP://[::1]:7/a HTTP/1.1\r\nHost: other\r\n\r\n", "/a", {"host": "[::1]:7"}),
    (b"GET http://x?b HTTP/1.1\r\n\r\n", "/?b", {"host": "x"}),
]


def read(data: bytes, step: int) -> HttpRequest | int | None:
    reader = RequestReader()
    try:
        pieces = (data[at : at + step] for at in range(0, len(data), step))
        return next(filter(None, map(reader.feed, pieces)), None)
    except BadRequestError as error:
        return error.status


@pytest.mark.parametrize(("data", "target", "headers"), GOOD)
def test_requests_are_read(data: bytes, target: str, headers: dict[str, str]) -> None:
    for step in (1, 2, len(data)):
        request = read(data, step)
        assert isinstance(request, HttpRequest)
        assert (request.method, request.target, request.headers) == ("GET", target, headers)


@pytest.mark.parametrize(
    "head",
    [
        b"GET /",
        b"GET / HTTP/2.0",
        b"GET /\xff HTTP/1.1",
        b"GET http:///a HTTP/1.1",
        b"GET http://localhost:1@other/ HTTP/1.1",
        GET + b"Via : x",
        GET + b"A: b\r\n Via: x",
        GET + b"A: b\rVia: x",
        GET + b"A: \0",
        GET + b"no colon",
        GET + b"Host: a\r\nhost: b",
    ],
)
def test_malformed_requests_are_refused(head: bytes) -> None:
    assert read(head + b"\r\n\r\n", 7) == 400


@pytest.mark.parametrize("step", [1, 100])
def test_a_redis_client_is_recognized_without_an_empty_line(step: int) -> None:
    with pytest.raises(RedisClientError):
        read(b"*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n", step)


def test_the_head_is_bounded() -> None:
    assert HTTP_REQUEST_BYTES_MAX > 2**14
    longest = (GET + b"Cookie: ").ljust(HTTP_REQUEST_BYTES_MAX - 4, b"x")
    for step in (1000, 10**6):
        assert isinstance(read(longest + b"\r\n\r\nbody", step), HttpRequest)
        assert read(longest + b"x\r\n\r\n", step) == 431
        assert read(b"\r\n" * HTTP_REQUEST_BYTES_MAX, step) == 431
    assert isinstance(read(GET + b"a:\r\n" * HTTP_HEADERS_MAX + b"\r\n", 99), HttpRequest)
    assert read(GET + b"a:\r\n" * (HTTP_HEADERS_MAX + 1) + b"\r\n", 99) == 431


@pytest.mark.ci
def test_damaged_requests_have_one_outcome_however_they_are_split() -> None:
    rng, outcomes = random.Random(1), Counter[type]()
    for _ in range(3000):
        data = bytearray(rng.choice(GOOD)[0])
        for _ in range(rng.randint(1, 3)):
            at = rng.randrange(len(data))
            new = rng.choice([b"", b"\r", b"\n", b"\r\n", b" ", b":", b"\0", rng.randbytes(2)])
            data[at : at + rng.randrange(3)] = new
        found = read(bytes(data), len(data))
        assert found == read(bytes(data), rng.randint(1, 9)), data
        if isinstance(found, HttpRequest):
            text = "".join([found.target, *found.headers, *found.headers.values()])
            assert not {*"\r\n\0"} & {*text}, data
        outcomes[type(found)] += 1
    assert len(outcomes) == 3
    assert min(outcomes.values()) > 100
