"""The URLs and options of `ringleader import` and `ringleader export`."""

from collections.abc import Callable
from random import Random

import pytest
from support.ports import free_ports

from ringleader.cli.client_tls import Trust
from ringleader.cli.transfer.endpoints import Endpoint, from_url
from ringleader.cli.transfer.job import shown
from ringleader.errors import SettingError

URLS = {
    "redis://h": Endpoint("redis", (("h", 6379),)),
    "valkeys://h.example:1/": Endpoint("redis", (("h.example", 1),), trust=Trust("")),
    "redis://:p%2F@ss@[::1]:2/13": Endpoint("redis", (("::1", 2),), "", "p/@ss", database=13),
    "redis://ann:a:b@h/0": Endpoint("redis", (("h", 6379),), "ann", "a:b", database=0),
    "zookeeper://ann@a,b:3/x/y/": Endpoint(
        "zookeeper", (("a", 2181), ("b", 3)), "ann", path=b"/x/y"
    ),
}


@pytest.mark.parametrize("url", URLS)
def test_urls(url: str) -> None:
    assert from_url(url) == URLS[url]


def test_a_damaged_url_is_parsed_or_refused_without_its_password() -> None:
    random, refusals = Random(1), []
    for _ in range(3000):
        url = [*random.choice(["redis://u:secret@h:1/2", "zookeeper://u:secret@[::1],h:1/a"])]
        url[random.randrange(len(url))] = random.choice(["", "%ff", "\udc80", *"/:@,[]?#%.9 \0é"])
        try:
            from_url("".join(url))
        except SettingError as error:
            refusals.append(str(error))
    assert len(refusals) > 1000
    assert not [text for text in refusals if "cre" in text]


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("import http://PLACE --to redis://PLACE", "a URL is malformed"),
        ("import redis://PLACE/?db=3 --to redis://PLACE", "a URL is malformed"),
        ("import redis://PLACE/x --to redis://PLACE", "the number of a database"),
        ("import redis://127.0.0.1:65536 --to redis://PLACE", "malformed host or port"),
        ("import redis://PLACE,PLACE --to redis://PLACE", "only one server"),
        ("import redis://PLACE --to zookeeper://PLACE", "--to must be a redis:// URL"),
        ("import redis://ann@PLACE --to redis://PLACE", "a user, but no password"),
        ("import redis://PLACE --to redis://PLACE --delete", "--delete needs --resume"),
        ("import redis://PLACE --to redis://PLACE --force", "--force needs --resume"),
        ("import redis://PLACE --to redis://PLACE --check --resume", "only one of"),
        ("import redis://PLACE --to redis://PLACE/1 --db 2", "does not go with"),
        ("import redis://PLACE --to redis://PLACE --db 1", "end its URL with a number"),
        ("export redis://PLACE --from redis://PLACE/1", "end its URL with a number"),
        ("import zookeeper://PLACE/zookeeper --to zookeeper://PLACE", "belongs to the server"),
        ("export redis://PLACE --from redis://PLACE --target-password-env NONE", "is not set"),
        ("export redis://PLACE --from redis://PLACE --source-tls-ca none", "cannot read"),
        ("export redis://PLACE --from redis://PLACE --source-tls-name a..b", "a host name"),
        ("export redis://PLACE --from redis://PLACE", "cannot be reached"),
        ("export redis://PLACE", "no cluster was found"),
    ],
)
def test_refusals(refused: Callable[..., str], line: str, words: str) -> None:
    assert words in refused(*line.replace("PLACE", f"127.0.0.1:{free_ports(1)[0]}").split())


def test_names_are_shown_in_one_line() -> None:
    assert shown("é\n\x1b\\xff".encode() + b"\xff") == r"é\n\x1b\\xff\xff"
