"""The commands of docs/operations.md run as they stand, and so does examples/week.sh."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import textwrap
from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster.machines import FOLDERS, MACHINES_SH, NO_OVERLAY, PRIVATE, RINGLEADER, install, need
from cluster.processes import ROOT

import ringleader

MACHINES = {f"eu-{number}": f"10.0.1.{number}" for number in (1, 2, 3)}
CLUSTER_FILE, UNIT = "/etc/ringleader/cluster.toml", "/etc/systemd/system/ringleader@.service"

#: Installing needs a network and minutes (.ci/wheel tries it), and systemd a whole machine.
#: Everything else is real.
STAND_INS = {
    "apt-get": "",
    "python3": '[ "$1 $2" = "-m venv" ]; install -D /run/stand-ins/.pip "$3/bin/pip"',
    ".pip": '[ "$*" = "install .[node]" ]; cp /run/stand-ins/.ringleader "${0%/*}/ringleader"',
    ".ringleader": RINGLEADER,
    "systemctl": f"""
        unit=${{@: -1}}
        values() {{ sed -n "s/%i/${{unit#ringleader@}}/; s/^$1=//p" {UNIT}; }}
        user=$(values User)
        as_user="setpriv --reuid $user --regid $user --init-groups --no-new-privs"
        cd /
        words=$*
        case "${{words/ --no-block/}}" in
        "start $unit" | "enable --now $unit") $as_user $(values ExecStart) & echo $! >/run/$unit ;;
        "stop $unit") kill $(</run/$unit); tail -s 0.05 --pid $(</run/$unit) -f /dev/null ;;
        "restart $unit") systemctl stop $unit; systemctl start $unit ;;
        "reload $unit") MAINPID=$(</run/$unit) $as_user sh -ec "$(values ExecReload)" ;;
        *) exit 1 ;;
        esac
    """,
}


def steps(page: str) -> Iterator[tuple[str, str]]:
    """Each block of the page, as a machine and its commands.  The paragraph before says where."""
    for block in re.finditer(r"\n\n(?:```(\w+)\n((?s:.*?))```|((?: {4}.*\n)*(?: {4}.*)))", page):
        kind, text, commands = block.groups()
        if kind == "text":  # the output of the block before
            continue
        before = " ".join(page[: block.start()].rpartition("\n\n")[2].split())
        for name, host in MACHINES.items():
            if kind:
                assert kind == "toml"
                assert CLUSTER_FILE in before or re.search("Append .*to the cluster file", before)
                yield name, f"cat >>{CLUSTER_FILE} <<'END'\n{text}END"
            elif name == "eu-1" or "each machine" in before:
                own = commands.replace("eu-1", name).replace(MACHINES["eu-1"], host)
                if "ringleader bench" in own:  # on a busy machine, elections fail some commands
                    own += " || [ $? = 1 ]"
                yield name, textwrap.dedent(own)
        if re.search("systemctl (re)?start", commands or ""):  # a reader is slower than a start
            yield "eu-1", f"ringleader status --config {CLUSTER_FILE} --wait 60"


@pytest.mark.soak
def test_the_page_on_fresh_machines(tmp_path: Path) -> None:
    need("ip", "openssl", "redis-cli", "useradd", "runuser", "setpriv")
    install(tmp_path / "stand-ins", STAND_INS)
    afterwards = f"""
        systemctl reload ringleader@eu-2
        if command -v systemd-analyze; then
            [ -z "$(systemd-analyze verify ringleader@eu-2.service 2>&1 | grep ringleader)" ]
        fi
        [ -z "$(find /var/lib/ringleader ! -user ringleader)" ]
        ringleader status --config {CLUSTER_FILE} --wait 60
        redis-cli --tls --cacert ca.pem -h 10.0.1.2 -a "$(cat password)" get greeting
    """
    page = (ROOT / "docs" / "operations.md").read_text(encoding="utf-8")
    lines = [
        ("source", str(MACHINES_SH)),
        ("cp", "-r", str(ROOT / "deploy"), "machines/clone/"),
        *(("new_machine", *machine, *FOLDERS) for machine in MACHINES.items()),
        *(("on", *step) for step in (*steps(page), ("eu-2", afterwards))),
    ]
    command = [*PRIVATE, "bash", "-c", "\n".join(map(shlex.join, lines))]
    done = subprocess.run(
        command, cwd=tmp_path, stdout=subprocess.PIPE, encoding="utf-8", timeout=300
    )
    print(done.stdout)
    if done.returncode == NO_OVERLAY:
        pytest.skip("The kernel does not let root mount an overlay file system.")
    assert done.returncode == 0
    assert re.search(r"\nall +[1-9]", done.stdout), "bench did nothing"
    assert "…" not in done.stdout
    assert done.stdout.endswith("\nhello\n")


@pytest.mark.soak
def test_a_week(tmp_path: Path) -> None:
    need("ip", "openssl", "redis-cli", "mkfs.ext4")
    if not os.access("/dev/loop-control", os.W_OK):
        pytest.skip("Loop devices need write access to /dev/loop-control.")
    install(tmp_path / "bin", {"ringleader": RINGLEADER})
    env = os.environ | {"PATH": f"{tmp_path / 'bin'}:{os.environ['PATH']}"}
    command = ["bash", str(ROOT / "examples" / "week.sh"), str(tmp_path / "week")]
    done = subprocess.run(command, env=env, stdout=subprocess.PIPE, encoding="utf-8", timeout=400)
    logs = "".join(log.read_text("utf-8") for log in sorted(tmp_path.glob("week/*/log")))
    print(logs, done.stdout)
    assert done.returncode == 0
    counts = [int(count) for count in re.findall(r"all (\d+) acknowledged", done.stdout)]
    assert len(counts) == 8
    assert 0 < counts[0] < counts[5] <= counts[7]
    assert re.search(rf"eu-1.test:6379 +{ringleader.__version__} ", done.stdout)
    assert "Traceback" not in logs
    assert '"exception"' not in logs
