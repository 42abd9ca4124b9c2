"""A cluster from `ringleader init` works for nine years without an operator, and then is renewed.

The nodes, the commands and the user's programs in calendar_program.py share one shifted clock.
"""

import json
import os
import shutil
import struct
import subprocess
import sys
import time
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest
from cluster.processes import Cluster, Node, inside, wait_until
from support.ports import free_ports

from ringleader.cli.deploy.inventory import document

pytestmark = [pytest.mark.soak, pytest.mark.needs("cc")]

HERE = Path(__file__).parent
DAY_S = 86_400
PERIODS = {"week": 7, "year": 365, "five years": 5 * 365}
RENEW = "ringleader init FOLDER --renew"
BACKUPS = '\n[backup]\nnodes = ["eu-1"]\ndir = "backups"\ninterval_s = 86400\nkeep = 2\n'


class Deployment(Cluster):
    """Each node runs with a copy of its machine's folder, as after `ringleader install`."""

    def begin(self) -> None:
        """Make the operator's folder, with this test's ports."""
        library, self.shift = self.directory / "shifted_clock.so", self.directory / "shift"
        source = HERE / "shifted_clock.c"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
        self.shift.write_bytes(bytes(8))
        self.environment = {"LD_PRELOAD": str(library), "SHIFT_FILE": str(self.shift)}
        self.member_ports, self.last_day = free_ports(3), None
        for at, node in enumerate(self.nodes.values(), 1):
            node.host = f"127.0.0.{at}"
        machines = (f"{it.dc}={it.host}" for it in self.nodes.values())
        self.cli("init", "orders", *machines, "--users=eu", "--round-trips=eu-us=1,us-ap=1,eu-ap=1")
        path = self.directory / "orders/cluster.toml"
        settings = tomllib.loads(path.read_text("utf-8"))
        for table in settings["nodes"]:
            for key in ("port", "peer_port", "http_port", "locks_port"):
                table[key] = getattr(self.nodes[table["name"]], key)
        settings["data_dir"] = str(self.directory)
        settings["timing"] = {"election_ms": 1000}
        settings["limits"] = {"memory_bytes_max": 10**8}  # systemd would give it a cgroup
        path.write_text(document("", settings), "utf-8")
        self.cli("init", "orders")
        self.install()

    def install(self) -> None:
        for name in self.nodes:
            etc = self.directory / "etc" / name
            shutil.copytree(self.directory / "orders" / name, etc, dirs_exist_ok=True)
            (etc / "backups").mkdir(exist_ok=True)
            with (etc / "cluster.toml").open("a", encoding="utf-8") as file:
                file.write(BACKUPS)  # `init` refuses a directory of backups in /tmp

    def command(self, node: Node) -> list[str]:
        config = f"--config=etc/{node.name}/cluster.toml"
        return [sys.executable, "-m", "ringleader", "serve", config, "--node", node.name]

    def python(self, *words: object, code: int = 0) -> str:
        done = subprocess.run(
            [*inside(), sys.executable, *map(str, words)],
            capture_output=True, encoding="utf-8", timeout=300, check=False,
            cwd=self.directory, env=os.environ | dict(self.environment),
        )  # fmt: skip
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout

    def cli(self, *words: object, code: int = 0) -> str:
        return self.python("-m", "ringleader", *words, code=code)

    def status(self, *options: str, code: int = 0) -> str:
        return self.cli("status", "--config=etc/eu-1/cluster.toml", "--check", *options, code=code)

    def console(self) -> Any:
        node = self.nodes["eu-1"]
        url = f"http://{node.host}:{node.http_port}/console/now"
        with urlopen(Request(url, headers={"Ringleader-Query": "-"}), timeout=30) as response:
            return json.load(response)

    def set_day(self, days: int) -> None:
        with self.shift.open("r+b") as file:
            file.write(struct.pack("q", days * DAY_S))

    def restart_on(self, days: int) -> None:
        self.stop()
        self.set_day(days)
        self.launch()

    def works_on(self, days: int) -> None:
        """Check the status, the user's programs, the backups and a change of the cluster."""
        self.status("--wait=120")
        found = json.loads(
            self.python(HERE / "calendar_program.py", "orders", "members", *self.member_ports)
        )
        day = found.pop("day")
        assert (
            abs(time.mktime(time.strptime(day, "%Y-%m-%d")) - time.time() - days * DAY_S)
            < 2 * DAY_S
        )
        assert found == {
            "job": self.last_day,
            "events": [self.last_day] if self.last_day else [],
            "unexpired": sorted(name for name, period in PERIODS.items() if period > days),
            "has_the_time": True,
            "expires_keys": True,
            "runs": [day],
            "rung": [name for name, period in PERIODS.items() if period <= days],
            "warnings": [],
        }
        self.last_day = day

        def has_a_new_backup() -> bool:
            names = sorted(it.name for it in self.directory.glob("etc/eu-1/backups/eu-1/*.backup"))
            return 0 < len(names) <= 2 and names[-1] > f"orders-{day.replace('-', '')}"

        wait_until(has_a_new_backup, "a backup is taken, and the oldest is deleted", 120)
        self.cli("cluster", "set", "--dir=eu-1", "rate", f"{days + 10}MB/s")
        assert "warning" not in self.status("--wait=120")
        wait_until(
            lambda: not any(map(self.console().get, ("problems", "warnings"))), "it is green"
        )


@pytest.fixture
def orders(tmp_path: Path) -> Iterator[Deployment]:
    with Deployment(tmp_path, {"eu": 1, "us": 1, "ap": 1}) as it:
        it.begin()
        it.launch()
        it.works_on(0)
        yield it


def test_nine_years_need_no_operator_and_a_renewal_needs_no_restart(orders: Deployment) -> None:
    for days in (31, 396, 9 * 365 + 2):
        orders.restart_on(days)
        orders.works_on(days)

    orders.restart_on(3625)
    assert RENEW in orders.status("--wait=120")
    wait_until(lambda: RENEW in str(orders.console()["warnings"]), "the console warns")
    orders.cli("init", "orders", "--renew")
    orders.install()
    wait_until(lambda: RENEW not in orders.status("--wait=120"), "the new files are in use", step=2)
    orders.works_on(3625)

    orders.restart_on(19 * 365)  # seconds since 1970 then need more than 31 bits
    orders.works_on(19 * 365)


def test_a_renewal_after_the_end_brings_the_cluster_back(orders: Deployment) -> None:
    orders.set_day(3651)
    said = orders.status(code=1)
    assert "has expired" in said
    assert RENEW in said
    orders.restart_on(3651)
    for node in orders.nodes.values():
        assert node.process is not None
        assert node.process.wait(60) == 2
        assert RENEW in node.log.read_text("utf-8").rpartition("--- life")[2]
    orders.cli("init", "orders", "--renew")
    orders.install()
    orders.launch()
    orders.works_on(3651)
