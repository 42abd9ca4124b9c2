"""The console in a real browser, on one cluster of three datacenters.

RINGLEADER_PICTURES=1 also makes the manual's pictures, and more of them in build/pictures.
"""

import http.client
import json
import os
import re
import shlex
import shutil
import socket
import statistics
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote
from urllib.request import urlopen

import pytest
from cluster.browser import Browser, chromium
from cluster.cells import CellCluster, Client, rest
from cluster.processes import ROOT, Cluster, Connection, inside, wait_until
from kazoo.security import make_digest_acl
from support.ports import free_ports

from ringleader.limits import CONSOLE_SAMPLE_PERIOD_S
from ringleader.node.console.access import GUESSES
from ringleader.replicated import command, new_secret, query, replicate
from ringleader.runtime.config.slots import slot_of

pytestmark = pytest.mark.ci

PASSWORD = "sésame 100%"
MARKUP = "<img src=x onerror=alert(1)><b>&amp;"
WANTS_PICTURES = "RINGLEADER_PICTURES" in os.environ
MANUAL, MORE = ROOT / "docs" / "howto", ROOT / "build" / "pictures"
MEMORY, DASH = 20_000_000, "\N{EN DASH}"
WELL = "Every node answers"


def get(
    cluster: Cluster, name: str, view: str, query: str = "-", **headers: str
) -> tuple[int, Any]:
    """From another address than the browser's, whose guesses are counted apart."""
    port = cluster.nodes[name].http_port
    connection = http.client.HTTPConnection("127.0.0.1", port, 30, ("127.0.0.2", 0))
    try:
        connection.request("GET", f"/console/{view}", None, {"Ringleader-Query": query, **headers})
        response = connection.getresponse()
        return response.status, json.loads(response.read())
    finally:
        connection.close()


def heal(cluster: Cluster) -> None:
    for node in cluster.nodes.values():
        if not node.is_running:
            cluster.launch(node.name)

    def is_well() -> bool:
        now = get(cluster, "eu-1", "now")[1]
        return bool(now.get("changes")) and not now["problems"]

    wait_until(is_well, "all is well", step=0.2)


def connect(cluster: Cluster, name: str = "eu-1") -> Connection:
    connection = cluster.connect(name)
    assert connection.call("AUTH", PASSWORD) == b"OK"
    return connection


def write(connection: Connection, *command: object) -> None:
    wait_until(lambda: not isinstance(connection.call(*command), Exception), "it is written")


@contextmanager
def writing(cluster: Cluster, name: str) -> Iterator[None]:
    stop = threading.Event()

    def run() -> None:
        with connect(cluster, name) as connection:
            count = time.time_ns()
            while not stop.wait(0.02):
                connection.send(*(("SET", f"user:{count + at}", "x" * 100) for at in range(20)))
                count += len([connection.reply() for _ in range(20)])

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def picture(page: Browser, path: Path, after_s: float = 0, **screen: Any) -> None:
    if WANTS_PICTURES:
        time.sleep(after_s)
        page.picture(path, **screen)
        assert path.stat().st_size < 250_000


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    with chromium(tmp_path_factory.mktemp("profile")) as started:
        yield started


@pytest.fixture(scope="module")
def shared() -> Iterator[list[CellCluster]]:
    clusters: list[CellCluster] = []
    yield clusters
    for cluster in clusters:
        cluster.close()


@pytest.fixture
def orders(
    shared: list[CellCluster], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[CellCluster]:
    """The same for all tests, until one lets it grow or gives it a database."""
    if not shared:
        settings = {"name": "orders", "shards": 6, "password_env": "PASSWORD", "locks": {}}
        settings["timing"] = {"election_ms": 500}
        settings["limits"] = {"memory_bytes_max": MEMORY}
        folder, dcs = tmp_path_factory.mktemp("console"), {"eu": 1, "us": 1, "ap": 1}
        shared.append(CellCluster(folder, dcs, settings, environment={"PASSWORD": PASSWORD}))
    heal(cluster := shared[0])
    yield cluster
    cluster.end_clients()
    if len(cluster.nodes) > 3 or "databases" in cluster.status("eu-1"):
        shared.pop().close()


@pytest.fixture
def page(browser: Browser, orders: CellCluster) -> Iterator[Browser]:
    """Whatever a test does: no error in the browser's console, and no request to anywhere else."""
    yield browser
    errors, asked = browser.errors(), browser.requests()
    browser.leave()
    assert not errors
    assert all(url.startswith(browser.origin) and "?" not in url for url in asked), asked


def test_it_loads_and_shows_traffic(page: Browser, orders: CellCluster) -> None:
    port, took_s = orders.nodes["eu-1"].http_port, []
    for _ in range(9 if WANTS_PICTURES else 1):
        page.leave()
        time.sleep(WANTS_PICTURES)  # the node forgets its last overview
        took_s.append(page.open(port))
    print(f"shown after {statistics.median(took_s):.2f} s (median), {max(took_s):.2f} s at most")
    assert f"{page.origin}console/now" in page.requests()

    page.sees(WELL, "#headline")
    page.sees("Datacenter ap 1 of 1 up")
    assert len(page.rows("Shards")) == 6
    page.sees("Requests 0 per second", ".chart")
    page.sees("became the leader of", "#view-now")
    wait_until(lambda: all(" %" in row[3] for row in page.rows("Resources")), "CPU is shown")
    assert all(" of 20 MB" in row[1] and " of " in row[2] for row in page.rows("Resources"))
    assert page.rows("Addresses")[0][4] == str(port)
    wait_until(lambda: page.rows("Round trips")[0][2].endswith("s"), "a round trip is shown")
    picture(page, MORE / "idle.png")
    with writing(orders, "eu-1"):

        def has_traffic() -> bool:
            rows = [row for row in page.rows("Nodes") if len(row) > 1]
            return rows[0][5] not in "0\N{EN DASH}" and any(row[7].endswith("s") for row in rows)

        wait_until(has_traffic, "requests and latency are shown")
        page.leave()

        def has_history() -> bool:
            return sum(it["rate"] > 0 for it in get(orders, "us-1", "history")[1]["samples"]) > 1

        wait_until(has_history, "the nodes have recorded the load", step=1)
        page.open(port)
        line = "return document.querySelector('.chart path.series-0:not(.area)')?.getAttribute('d')"
        wait_until(lambda: (page.run(line) or "").count(",") > 2, "the chart has the past")
        picture(page, MORE / "light.png", 3)
        picture(page, MORE / "dark.png", scheme="dark")
        picture(page, MORE / "narrow.png", width=375)

    background = "return getComputedStyle(document.body).backgroundColor"
    light = page.run(background)
    page.screen(320, scheme="dark")
    assert page.run(background) != light
    assert page.run("return document.documentElement.scrollWidth") == 320
    page.screen()


def test_updates_leave_focus_and_selection(page: Browser, orders: CellCluster) -> None:
    page.open(orders.nodes["eu-1"].http_port)
    with writing(orders, "eu-1"):
        selected = page.run("""
            document.querySelector('.scroll[aria-label=Nodes]').focus();
            const keys = document.querySelectorAll('.tile .big')[2].firstChild;
            getSelection().setBaseAndExtent(keys, 0, keys, keys.length);
            return keys.data""")
        for _ in range(2):
            before = page.rows("Shards")
            wait_until(lambda before=before: page.rows("Shards") != before, "the page is updated")
    assert page.run("return getSelection().toString()") == selected
    assert page.run("return document.activeElement.ariaLabel") == "Nodes"


def test_a_key_needs_the_password_and_stays_text(page: Browser, orders: CellCluster) -> None:
    key = f"{MARKUP} ü=%41"
    with connect(orders) as connection:
        write(connection, "SET", key, MARKUP.encode() + b"\xff" + b"x" * 2000, "EX", 864_000)
        write(connection, "HSET", "cart", "a", 1, "b", 2)
        write(connection, "SET", "long" * 150, "x")
    page.open(orders.nodes["us-1"].http_port)
    page.go("Where is my key?")
    page.enter("password", "wrong")
    page.sees("The user or the password is wrong")
    picture(page, MORE / "password.png")
    assert not page.text("#view-key")
    page.enter("password", PASSWORD)
    page.enter("key-name", key)
    page.sees(f"{key} is a string of 2 kB, and expires in 10 days. {MARKUP}\\xffxxx", "#key-result")
    slot = slot_of(key.encode())
    shard = next(it for it in range(6) if slot < 16384 * (it + 1) // 6)
    page.sees(f"Slot {slot} of 0\N{EN DASH}16383 Shard {shard} ", "#key-result")
    page.sees("(leader)", "#key-result")
    assert page.text("#key-result pre").endswith("x…")
    assert not page.run("return document.querySelector('main img, main b')")
    picture(page, MORE / "key.png")
    page.enter("key-name", "cart")
    page.sees("cart is a hash of 2 fields, and does not expire")
    page.enter("key-name", "nothing")
    page.sees("nothing does not exist")
    assert re.search(r"As of \d\d:\d\d:\d\d\.$", page.text("#key-result"))
    page.driver.find_element("id", "key-name").send_keys("else")
    assert not page.text("#key-result")
    page.enter("key-name", "")
    page.sees("Enter a key.", "#key-result")
    page.enter("key-name", "long" * 150)
    page.sees(f"{'long' * 150} is a string of 1 B", "#key-result")
    page.run("document.getElementById('key-name').value = 'k'.repeat(30000)")
    page.driver.find_element("css selector", "#key-form button").click()
    page.sees("too long for the console", "#key-result")
    assert page.run("return localStorage.length + sessionStorage.length + document.cookie") == "0"
    assert "sésame" not in orders.logs()


def claim(client: Client, lock: str, who: str, marker: str = "__lock__") -> str:
    path = f"{lock}/{os.urandom(4).hex()}{marker}"
    return str(client.create(path, who.encode(), ephemeral=True, sequence=True, makepath=True))


def test_locks_with_waiters_and_a_session_in_jeopardy(page: Browser, orders: CellCluster) -> None:
    leader, follower, other = orders.whole()
    auth = [("digest", f"default:{PASSWORD}")]
    first, second = (orders.client(name, auth_data=auth) for name in (follower, other))
    held = claim(first, "/jobs/backup", "worker-7")
    claim(second, "/jobs/backup", "worker-2")
    claim(second, "/jobs/backup", "cron@db-1")
    claim(first, "/config/schema", "api-1", "__rlock__")
    claim(second, "/config/schema", "api-2", "__rlock__")
    claim(first, "/config/schema", "migrate")
    claim(first, "/secret/plans", "spy")
    first.set_acls("/secret", [make_digest_acl("owner", "key", all=True)])

    page.open(orders.nodes[follower].http_port, "locks")  # it has to ask the leader
    page.enter("password", PASSWORD)
    page.sees("ACLs hide 1 lock. No session is in jeopardy.")
    assert [row[:3] for row in page.rows("Locks")] == [
        ["/config/schema 3 claims"],
        ["holds", "api-1", "shared"],
        ["holds", "api-2", "shared"],
        ["waits", "migrate", "exclusive"],
        ["/jobs/backup 3 claims"],
        ["holds", "worker-7", "exclusive"],
        ["waits", "worker-2", "exclusive"],
        ["waits", "cron@db-1", "exclusive"],
    ]

    def is_seen_in_jeopardy() -> bool:
        """A client stands still.  On a busy machine, its session may expire between two looks."""
        stalled = orders.client(leader, timeout=9 if WANTS_PICTURES else 6, auth_data=auth)
        own, goes_on = claim(stalled, "/leader/billing", "billing-3"), threading.Event()
        waiter = claim(first, "/leader/billing", "billing-1")
        stalled._connection._send_ping = lambda timeout: goes_on.wait(60)
        try:
            while first.retry(first.exists, own):
                text = page.text("#view-locks")
                if " in jeopardy Silent for" in text and "holds in jeopardy billing-3" in text:
                    picture(page, MORE / "console-locks.png", scheme="dark")
                    return True
                time.sleep(0.1)
            first.delete(waiter)
            return False
        finally:
            goes_on.set()

    wait_until(is_seen_in_jeopardy, "a session is shown in jeopardy")

    first.delete(held)
    claim(first, f"/{MARKUP}", MARKUP)
    page.sees("holds worker-2")
    page.enter("locks-part", "<img")
    wait_until(lambda: len(page.rows("Locks")) == 2, "one lock is left")
    assert [row[:2] for row in page.rows("Locks")] == [[f"/{MARKUP} 1 claim"], ["holds", MARKUP]]
    assert not page.run("return document.querySelector('main img, main b')")
    page.enter("locks-part", "absent")
    page.sees("No such lock is held")
    page.driver.find_element("id", "locks-part").clear()
    page.sees("holds worker-2")
    assert re.search(r"As of \d\d:\d\d:\d\d\.$", page.text("#locks-result"))


def test_it_follows_a_leaders_death_and_a_node_that_hangs(
    page: Browser, orders: CellCluster
) -> None:
    def leaders() -> set[str]:
        return {row[2].partition("★ ")[2].partition(" ")[0] for row in page.rows("Shards")}

    page.open(orders.nodes["eu-1"].http_port)
    wait_until(lambda: "us-1" in leaders(), "us-1 leads a shard")
    with writing(orders, "eu-1"):
        time.sleep(22 * WANTS_PICTURES)
        orders.kill("us-1")
        page.sees("us-1 is down; one more failure can stop the service", "#verdict.warn")
        page.sees("Next step for us-1: start the node", "#problems")
        page.sees("--node us-1", "#problems code")
        page.sees("No acknowledged write is lost, because a majority", "#problems")
        page.sees("us-1 is down: connection refused", "#problems")
        page.sees("fewer replicas for shard 0, 1, 2, 3, 4, 5", "#problems")
        assert all(row[1] == "degraded" for row in page.rows("Shards"))
        assert (
            next(row for row in page.rows("Nodes") if row[0].startswith("us-1"))[8] == "\N{EN DASH}"
        )
        assert "us-1" not in leaders()
        picture(page, MANUAL / "console-now.png", 17, until='[aria-label="Events"]')
    heal(orders)
    page.sees(WELL, "#headline")
    page.go("Events")
    page.sees("us-1 stopped answering (seen by ap-1, eu-1)", "#view-events")
    assert page.text("#view-events").count("us-1 stopped answering") == 1
    page.sees("became the leader of", "#view-events")
    picture(page, MORE / "console-events.png", 4)

    orders.pause("ap-1")
    try:
        page.sees("ap-1 does not answer", "#headline")
        page.sees("ap-1 hangs or is cut off", "#problems")
        print(f"with a node that hangs: {page.open(orders.nodes['us-1'].http_port):.2f} s")
        page.sees("ap-1 does not answer", "#headline")
    finally:
        orders.resume("ap-1")


def tabs(page: Browser, name: str) -> None:
    """Make a picture of each tab."""
    for link in ("Events", "Where is my key?", "What moves?", "Locks", "Now") * WANTS_PICTURES:
        page.go(link)
        picture(page, MORE / f"{name}-{link.split()[0].lower()}.png", 4)


def test_with_one_node_down_and_then_without_a_majority(page: Browser, orders: CellCluster) -> None:
    page.open(orders.nodes["eu-1"].http_port, "key")
    page.enter("password", PASSWORD)
    right = {"Ringleader-Password": quote(PASSWORD)}

    def led_by_us() -> str | None:
        found = (
            it
            for it in "abcdefgh"
            if get(orders, "eu-1", "key", f"key={it}", **right)[1]["leader"] == "us-1"
        )
        return next(found, None)

    page.enter("key-name", wait_until(led_by_us, "us-1 leads a key"))
    page.sees("Leader us-1", "#key-result")
    orders.kill("us-1")
    wait_until(lambda: re.search("Leader (eu|ap)-1", page.text("#key-result")), "it is found anew")
    page.go("What moves?")
    page.sees("Coordinated by")

    def survives_none() -> bool:
        page.enter("plan-dc", "ap")
        wait_until(lambda: page.text("#plan-summary") != "Planning…", "the plan has come")
        return "now: no node" in page.text("#plan-result")

    wait_until(survives_none, "the plan counts the node that is down", step=0.5)
    tabs(page, "one-down")
    page.go("Now")
    orders.kill("ap-1")
    page.sees("2 of 3 nodes do not answer; no reads, writes or locks are served", "#verdict.bad")
    for words in ("No acknowledged write is lost", "start one of these nodes", "lost for good"):
        page.sees(words, "#problems")
    page.sees("0 of 6 with a leader")

    def has_recorded_refusals() -> bool:
        with connect(orders) as connection, suppress(ConnectionError):
            assert isinstance(connection.call("GET", "k"), Exception)
        samples = get(orders, "eu-1", "history")[1]["samples"]
        return any(it["errors"] and it["lag"] is None for it in samples)

    wait_until(has_recorded_refusals, "the outage is in the history", step=0.2)
    page.sees("of them errors", ".chart")
    page.sees("may be outdated without a leader")
    page.sees("No leader was elected for shards 0, 1, 2, 3, 4, 5")
    assert [row[1:] for row in page.rows("Resources")[1:]] == [[DASH] * 4] * 2
    assert {row[-1] for row in page.rows("Shards")} == {DASH}
    tabs(page, "two-down")
    page.go("Show all")
    page.sees("Newest first", "#view-events")
    assert page.run("return [scrollY, document.activeElement.text]") == [0, "Events"]


def test_what_a_dead_node_knew_is_shown_as_unknown(browser: Browser, tmp_path: Path) -> None:
    with Cluster(tmp_path, {"eu": 3}, {"shards": 3, "replicas": 1}) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        for number in range(30):
            cluster.call("eu-1", "SET", f"key:{number}", "x")

        def has_sample() -> bool:
            url = f"http://127.0.0.1:{cluster.nodes['eu-1'].http_port}/status?history"
            with urlopen(url) as response:
                return b'"peers":2' in response.read()

        wait_until(has_sample, "a period is recorded", step=0.5)
        shards = get(cluster, "eu-1", "now")[1]["shards"]["shown"]
        (own,) = (it for it in shards if it["replicas"] == ["eu-1"])
        cluster.kill("eu-2", "eu-3")
        browser.open(cluster.nodes["eu-1"].http_port)
        browser.sees(f"Keys {own['keys']} or more without 2 shards that cannot be reached")
        browser.sees("no reads or writes of shard ", "#headline")
        lost = [row[4:] for row in browser.rows("Shards") if row[0] != str(own["id"])]
        assert lost == [[DASH] * 4] * 2
        browser.sees("the figures of 2 nodes are missing")
        samples = get(cluster, "eu-1", "history")[1]["samples"]
        assert all(it["rate"] != 0 for it in samples if it["missing"])
        picture(browser, MORE / "unreachable-shards.png", 12)
        browser.leave()


@pytest.fixture
def plain(browser: Browser, tmp_path: Path) -> Iterator[CellCluster]:
    """A cluster with one shard and without a password."""
    settings = {"shards": 1, "locks": {}, "limits": {"memory_bytes_max": MEMORY}}
    with CellCluster(tmp_path, {"eu": 3}, settings) as cluster:
        heal(cluster)
        yield cluster
        browser.leave()


def recorded(cluster: Cluster, name: str, key: str) -> int:
    """The requests or the errors in a node's chart."""
    samples = get(cluster, name, "history")[1]["samples"]
    return round(sum(it[key] or 0 for it in samples) * CONSOLE_SAMPLE_PERIOD_S)


@pytest.mark.soak
def test_the_writes_of_a_dead_leader_and_the_command_that_starts_it(
    browser: Browser, plain: CellCluster
) -> None:
    leader = get(plain, "eu-1", "now")[1]["shards"]["shown"][0]["leader"]
    other = next(name for name in plain.nodes if name != leader)
    wait_until(lambda: '"peers":2' in plain.page(other, "/status?history"), "a period", step=0.5)
    with plain.connect(leader) as connection:
        for start in range(0, 900, 100):
            connection.send(*(("SET", f"key:{start + at}", "x") for at in range(100)))
            assert {connection.reply() for _ in range(100)} == {b"OK"}
    plain.kill(leader)
    wait_until(lambda: recorded(plain, other, "rate") == 900, "the writes are drawn", step=1)
    assert get(plain, other, "history")[1]["samples"][0]["rate"] is None
    browser.open(plain.nodes[other].http_port)
    browser.sees(f"--node {leader}", "#problems code")
    picture(browser, MORE / "dead-leader.png", 12, until='[aria-label="Events"]')
    pasted = [*inside(), *shlex.split(browser.text("#problems code"))]
    # The tests' PYTHONPATH keeps the node from warning of this machine's disk.
    bare = {"PATH": os.defpath, "PYTHONPATH": os.environ["PYTHONPATH"]}
    with subprocess.Popen(pasted, cwd="/", env=bare) as node:
        try:
            browser.sees(WELL, "#verdict.good")
            browser.sees("the figures of 1 node are missing", ".note.plain")
            picture(browser, MORE / "healthy-again.png", 22, until='[aria-label="Events"]')
            assert recorded(plain, other, "rate") == 900  # its replay of the log does not count
        finally:
            node.kill()


@pytest.mark.soak
def test_refused_commands_count_with_their_errors(browser: Browser, plain: CellCluster) -> None:
    wait_until(lambda: "rate" in plain.page("eu-1", "/status?history"), "a period", step=0.5)
    plain.kill("eu-2", "eu-3")
    time.sleep((7.5 - time.time()) % CONSOLE_SAMPLE_PERIOD_S)  # they end in the next period
    with ExitStack() as stack:
        connections = [stack.enter_context(plain.connect("eu-1")) for _ in range(4)]
        for connection in connections:
            connection.send(*[("INCR", "k")] * 10)
        assert all(isinstance(it.reply(), Exception) for it in connections for _ in range(10))
    wait_until(lambda: 36 <= recorded(plain, "eu-1", "errors") <= 44, "40 errors", 30, step=1)
    browser.open(plain.nodes["eu-1"].http_port)
    for name in "eu-2", "eu-3":
        browser.sees(f"--node {name}", "#problems")
    picture(browser, MORE / "refused.png", 5, until='[aria-label="Nodes"]')


@pytest.mark.soak
def test_the_tabs_recover_from_a_pause_of_their_node(browser: Browser, plain: CellCluster) -> None:
    plain.call("eu-1", "SET", "text", "€" * 1000)
    browser.open(plain.nodes["eu-1"].http_port, "moves")
    plain.pause("eu-1")
    browser.enter("plan-dc", "eu")
    browser.sees("does not answer", "#plan-summary")
    time.sleep(3)
    browser.go("Locks")
    for name in "eu-2", "eu-3":  # so that the node's check of its users lasts for a moment
        plain.pause(name)
    plain.resume("eu-1")
    browser.sees("will be shown in a moment", "#gate")
    picture(browser, MORE / "after-a-pause-checking.png")
    for name in "eu-2", "eu-3":
        plain.resume(name)
    browser.sees("No lock is held")
    browser.sees(WELL, "#verdict.good")
    picture(browser, MORE / "after-a-pause-locks.png")
    browser.go("What moves?")
    assert not browser.text("#plan-summary")
    picture(browser, MORE / "after-a-pause-plan.png")
    browser.go("Where is my key?")
    plain.pause("eu-1")
    browser.enter("key-name", "text")
    browser.sees("does not answer", "#key-result")
    picture(browser, MORE / "during-a-pause-key.png")
    time.sleep(3)
    plain.resume("eu-1")
    browser.sees("text is a string of 3 kB", "#key-result")
    browser.sees(WELL, "#verdict.good")
    browser.sees("€€…", "#key-result pre")
    picture(browser, MORE / "after-a-pause-key.png")


@pytest.mark.soak
def test_a_start_with_an_empty_disk_and_a_full_database(
    browser: Browser, plain: CellCluster
) -> None:
    browser.open(plain.nodes["eu-1"].http_port, "events")
    plain.kill("eu-3")
    browser.sees("eu-3 stopped answering", "#view-events")
    shutil.rmtree(plain.nodes["eu-3"].directory)
    heal(plain)
    browser.sees("eu-3 fetched", "#view-events")
    picture(browser, MORE / "empty-disk.png", 5)
    assert len(re.findall("eu-3 (was )?stopped", browser.text("#view-events"))) == 1

    plain.admin("eu-1", "set", "--db", "2", "memory", "1MB")
    with plain.connect("eu-1") as connection:
        for database in 1, 3, 4, 5, 2:
            write(connection, "SELECT", database)
            write(connection, "SET", "k", "x")
        blobs = (("SET", f"blob:{number}", "x" * 100_000) for number in range(100))
        assert any(isinstance(connection.call(*it), Exception) for it in blobs)
        connection.call("SET", "last", "x" * 100_000)
    browser.go("Now")
    browser.sees("writes that add data to database 2 are refused", "#headline")
    browser.sees("leads 1 shard and 5 databases")
    assert sorted(row[2:4] for row in browser.rows("Nodes")[1:]) == [["0", "1"]] * 2 + [["1", "1"]]
    picture(browser, MORE / "full-database.png", until='[aria-label="Databases"]')


@pytest.mark.soak
def test_a_node_that_stood_still_blames_nobody_else(page: Browser, orders: CellCluster) -> None:
    began_s = time.time()
    orders.pause("ap-1")
    time.sleep(25)
    orders.resume("ap-1")
    page.open(orders.nodes["ap-1"].http_port, "events")
    for _ in range(80):
        assert "Errno" not in page.text()
        time.sleep(0.1)
    page.sees("ap-1 stood still (for 2", "#view-events")
    page.sees(WELL, "#headline")
    events = [it for it in get(orders, "ap-1", "history")[1]["events"] if it["at_s"] > began_s]
    said = " ".join(f"{it['text']} {it['why']}" for it in events)
    assert not re.search("(eu|us)-1 (stopped|is not|does not)|No leader", said), said
    picture(page, MORE / "stood-still.png")


def test_databases_and_low_memory(page: Browser, orders: CellCluster) -> None:
    orders.admin("eu-1", "set", "--db", "2", "leaders", "us", "memory", "18MB")
    with connect(orders) as connection:
        write(connection, "FLUSHDB")
        write(connection, "SELECT", 2)
        for number in range(34):
            write(connection, "SET", f"blob:{number}", "x" * 500_000)
        page.open(orders.nodes["eu-1"].http_port)
        page.sees("eu-1, us-1, ap-1: memory is low", "#problems")
        page.sees("Datacenter us 1 of 1 up, leads 2 shards and 1 database")
        ((number, _, policy, _, keys, size, _),) = page.rows("Databases")
        assert (number, policy, keys) == ("2", "3 replicas; leader in us", "34")
        assert size == "17 MB of 18 MB"
        picture(page, MORE / "databases-memory.png", 2)
        page.go("Where is my key?")
        page.enter("password", PASSWORD)
        page.enter("key-name", "blob:1")
        page.sees("blob:1 does not exist in database 0")
        page.driver.find_element("id", "key-db").send_keys("2")
        page.enter("key-name", "blob:1")
        page.sees("blob:1 is a string of 500 kB")
        picture(page, MORE / "key-database.png")
    right = {"Ringleader-Password": quote(PASSWORD)}
    for database in ("3", "99", "-1", "x", "9" * 5000):
        assert list(get(orders, "eu-1", "key", f"key=k&db={database}", **right)[1]) == ["error"]
    assert [it["number"] for it in orders.healthy("eu-1")["databases"]] == [2]


@dataclass
class Counter:
    total: int = 0

    @command
    def add(self, amount: int) -> int:
        self.total += amount
        return self.total

    @query
    def read(self) -> int:
        return self.total


def test_a_member_shows_its_objects(browser: Browser, tmp_path: Path) -> None:
    *ports, client_port = free_ports(6)
    secret = new_secret()
    addresses = {name: f"127.0.0.1:{port}" for name, port in zip("abc", ports, strict=False)}
    with ExitStack() as stack:
        members = [
            replicate(
                Counter,
                me=name,
                members=addresses,
                directory=tmp_path / name,
                secret=secret,
                **({"http_port": port} if port else {"port": client_port}),
            )
            for name, port in zip("abc", (*ports[3:], 0), strict=True)
        ]
        for member in members:
            stack.callback(member.start().stop)
        counter = members[0].get("visits")
        assert [counter.add(1) for _ in range(5)][-1] == counter.read() == 5
        browser.open(ports[3], "key")  # which a member does not have
        browser.sees(WELL, "#headline")
        assert "key" not in browser.text("nav")

        def calls_of_add() -> list[list[str]]:
            return [sorted(row[1:4]) for row in browser.rows("Calls") if row[0] == "add"]

        browser.sees("add", '[aria-label="Calls"]')
        wait_until(lambda: calls_of_add() == [["0", "0", "5"]], "only the leader has run it")
        assert [row[:4] for row in browser.rows("Members")] == [
            [name, "Counter", "Counter", "1"] for name in "abc"
        ]
        browser.sees("Requests 0 per second", ".chart")
        browser.sees("c started")
        browser.sees("Shards 1 of 1 led by")
        shown = [(DASH, str(ports[3])), (DASH, str(ports[4])), (str(client_port), DASH)]
        wait_until(
            lambda: [(row[2], row[-1]) for row in browser.rows("Addresses")] == shown,
            "each member has put its ports into the map",
        )
        picture(browser, MORE / "objects.png", 3)
        browser.leave()


def test_secrets_stay_shut(orders: CellCluster) -> None:
    right, wrong = ({"Authorization": f"Bearer {quote(it)}"} for it in (PASSWORD, "guess"))
    assert get(orders, "ap-1", "key", "key=k", **right)[1]["slot"] == slot_of(b"k")
    for view in ("key", "locks"):
        for headers in ({}, wrong, {"Host": "rebound.example"}):
            code, answer = get(orders, "ap-1", view, "key=k", **headers)
            assert (code, list(answer)) == (403, ["access"])

    def is_throttled() -> bool:
        for _ in range(GUESSES):
            get(orders, "ap-1", "access", **wrong)
        return get(orders, "ap-1", "key", "key=k", **right)[0] == 403

    wait_until(is_throttled, "even the right password has to wait", 10)
    assert "ringleader-query is missing" in orders.page("ap-1", "/console/plan")
    with orders.dial("ap-1", "http_port") as sock:
        sock.sendall(b"POST /console/plan HTTP/1.1\r\nRingleader-Query: dc=ap\r\n\r\n")
        assert sock.recv(12, socket.MSG_WAITALL) == b"HTTP/1.1 405"
    with orders.dial("ap-1", "http_port") as sock:
        sock.sendall(b"GET / HTTP/1.1\r\n\r\n")
        sock.shutdown(socket.SHUT_WR)
        assert b"\r\nContent-Security-Policy: default-src 'none'; script-src 'self';" in rest(sock)


def test_a_plan_changes_nothing_and_moves_show_progress(page: Browser, orders: CellCluster) -> None:
    with connect(orders) as connection:
        for number in range(30):
            write(connection, "SET", f"blob:{number}", os.urandom(200_000))
    orders.admin("eu-1", "set", "rate", "500kB/s", "moves", "1")
    before = orders.healthy("eu-1")
    page.open(orders.nodes["eu-1"].http_port, "moves")
    page.sees("Nothing moves.")
    page.enter("plan-dc", MARKUP)
    page.sees("That is no name for a datacenter")
    page.enter("plan-dc", "ap")
    page.sees("With a node ap-2 in ap, 3 moves would take about", "#plan-summary")
    planned = page.rows("Planned moves")
    assert [row[1:3] for row in planned] == [["ap-1", "ap-2"]] * 3
    after = orders.healthy("eu-1")
    assert (after["epoch"], after["invited"]) == (before["epoch"], [])
    picture(page, MORE / "plan.png")

    orders.join("ap-2", "ap-1")
    page.sees("add ap-2 running", "#changes")
    wait_until(lambda: not page.text("#plan-summary"), "the plan for fewer nodes is gone")
    moving = wait_until(lambda: page.rows("Moves"), "moves are shown")
    assert {row[0] for row in moving} <= {row[0] for row in planned}
    copied = "return [...document.querySelectorAll('#changes progress')].some((it) => it.value > 0)"
    wait_until(lambda: page.run(copied), "a copy is under way")
    picture(page, MORE / "moves.png", 1)
    page.go("Now")
    page.sees("Datacenter ap 2 of 2 up")
    page.go("Events")
    page.sees("ap-2 joined the cluster")
    page.sees("moved from ap-1 to ap-2")
    picture(page, MORE / "move-events.png")


def test_without_locks_and_password_and_then_without_its_node(
    browser: Browser, tmp_path: Path
) -> None:
    with Cluster(tmp_path, {"eu": 1}) as cluster:
        cluster.start()
        browser.open(cluster.nodes["eu-1"].http_port)
        browser.sees("1 of 1 up")
        browser.sees("shards have fewer than three replicas", "#verdict.warn")
        browser.go("Locks")
        browser.sees("This cluster has no lock service.")
        browser.go("Where is my key?")
        browser.enter("key-name", "k")
        browser.sees("k does not exist")
        assert get(cluster, "eu-1", "key", "key=k", Host="rebound.example")[0] == 403
        assert not browser.errors()
        browser.go("Locks")
        cluster.kill()
        browser.sees("eu-1, which served this page, does not answer", "#headline")
        time.sleep(1.5)  # the view asks once a second
        assert "This cluster has no lock service." in browser.text("#locks-result")
        browser.go("Now")
        browser.sees("1 of 1 up")
        picture(browser, MORE / "lost.png")
    browser.leave()
