"""The guides to deploying, backing up, changing and repairing work, as does examples/week.sh."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from cluster.machines import FOLDERS, MACHINES_SH, NO_OVERLAY, PRIVATE, RINGLEADER, install, need
from cluster.processes import ROOT
from cluster.test_manual_commands import shape, tokens

import ringleader

MACHINES = {f"eu-{number}": f"10.0.1.{number}" for number in (1, 2, 3, 4)}
FIRST = ("eu-1", "eu-2", "eu-3")
CLUSTER_FILE, UNIT = "/etc/ringleader/cluster.toml", "/etc/systemd/system/ringleader@.service"
PREPARATIONS = ("useradd", 'name = "orders"', "[timing]", "ringleader@.service")
WAIT = f"ringleader status --config {CLUSTER_FILE} --wait 120"
READ = "REDISCLI_AUTH=$(cat password) redis-cli --tls --cacert ca.pem -h 10.0.1.1 get greeting"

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


class Operator:
    """Collects the commands of a reader who follows the guides, each with its machine.

    Attributes:
        unused: the blocks of commands that the reader has not come to.
        outputs: what the guides show as the output of the other blocks.
        profile: the commands with which each shell begins.
    """

    def __init__(self, *pages: str) -> None:
        found = (it for page in pages for it in tokens(f"docs/howto/{page}.md"))
        self.blocks = [it for it in found if it.type == "fence"]
        self.unused = {it.content for it in self.blocks if it.info in ("sh", "toml")}
        self.steps: list[tuple[str, str]] = []
        self.outputs: list[str] = []
        self.profile = ""

    def block(self, words: str) -> str:
        """Return the commands of the first block with these words."""
        at, block = next(it for it in enumerate(self.blocks) if words in it[1].content)
        self.unused.discard(block.content)
        if block.info == "toml":
            return f"cat >>{CLUSTER_FILE} <<'END'\n{block.content}END"
        self.outputs += [it.content for it in self.blocks[at + 1 : at + 2] if it.info == "text"]
        return block.content

    def run(self, commands: str, name: str = "eu-1") -> None:
        """Run commands on the machine of a node."""
        self.steps.append((name, self.profile.replace("eu-1", name) + commands))

    def follow(self, words: str, name: str = "eu-1") -> None:
        self.run(self.block(words), name)

    def on_each(self, words: str, names: tuple[str, ...] = FIRST) -> None:
        """Follow a block on several machines, each with its own name and address."""
        for name in names:
            own = commands = self.block(words)
            if not commands.startswith("cat >>"):
                own = commands.replace("eu-1", name).replace(MACHINES["eu-1"], MACHINES[name])
            self.run(own, name)

    def copy(self, words: str, pattern: str) -> None:
        """Follow a block, and keep a part of its output in the file `copied`."""
        self.run(f"{self.block(words).strip()} | tee said; grep -o -- '{pattern}' said >copied")

    def has_its_data(self) -> None:
        self.run(f'{WAIT}; [ "$({READ})" = hello ]')


def deploy(operator: Operator) -> None:
    operator.follow("base64 > password")
    for words in (*PREPARATIONS, "--node eu-1 --check"):
        operator.on_each(words)
    for words in ("set greeting", "acl setuser", "req -x509"):
        operator.follow(words)
    for words in ("x509 -req", "[tls]", "node.pem\n"):
        operator.on_each(words)
    operator.follow("redis-cli --tls")
    operator.run(
        """systemctl reload ringleader@eu-2
        if command -v systemd-analyze; then
            [ -z "$(systemd-analyze verify ringleader@eu-2.service 2>&1 | grep ringleader)" ]
        fi""",
        "eu-2",
    )


def back_up_and_restore(operator: Operator) -> None:
    for words in ("backup orders.backup --config", "--verify", "--copy-of"):
        operator.follow(words)
    for words in ("-m 700 /var/backups", "[backup]", "systemctl restart ringleader"):
        operator.on_each(words)
    operator.run("until ls /var/backups/ringleader/eu-1/*.backup; do sleep 1; done")
    for words in ("eu-1.old", "-m 600 orders.backup"):
        operator.on_each(words)
    operator.copy("restore /var", "--token [0-9]*")
    for name in FIRST[1:]:
        commands = re.sub(r"--token \d+", "$(<copied)", operator.block("--node eu-2 --token"))
        operator.run(commands.replace("eu-2", name), name)
    operator.on_each("systemctl start --no-block ringleader@eu-1")
    operator.has_its_data()


def repair_a_node(operator: Operator) -> None:
    operator.follow("eu-3.lost", "eu-3")
    by_hand = operator.block("--refetch").strip()
    operator.run(
        f"""systemctl stop ringleader@eu-3
        rm -r /var/lib/ringleader/eu-3
        systemctl start ringleader@eu-3
        until ringleader status --config {CLUSTER_FILE} | grep 'with --refetch'; do sleep 1; done
        systemctl stop ringleader@eu-3
        {by_hand} &
        {WAIT}
        kill $!; wait $! || true
        systemctl start ringleader@eu-3""",
        "eu-3",
    )
    operator.has_its_data()


def change(operator: Operator) -> None:
    operator.profile = operator.block("export RINGLEADER_DIR")
    operator.follow("cluster drain")
    operator.run("ringleader cluster drain eu-2 --for 0")
    for words in (*PREPARATIONS, "x509 -req", "[tls]"):
        operator.on_each(words, ("eu-4",))
    files = operator.block("node.pem\n").partition("systemctl")[0]
    operator.run(files.replace("eu-1", "eu-4"), "eu-4")
    operator.copy("cluster add", "--secret .*")
    operator.run("sed -i 's/--dir eu-4//' copied")
    operator.run(operator.block("rl1-").replace("--secret rl1-...", "$(<copied)"), "eu-4")
    for words in ("status --watch", "cluster split"):
        operator.follow(words)
    operator.run("systemctl reload ringleader@eu-4", "eu-4")
    operator.follow("cluster remove")
    operator.profile = ""
    operator.has_its_data()
    operator.run('[ -z "$(find /var/lib/ringleader ! -user ringleader)" ]')


def lose_the_majority(operator: Operator) -> None:
    for name in FIRST[1:]:
        operator.run(f"kill -9 $(</run/ringleader@{name})", name)
    operator.follow("status --config /etc/ringleader/cluster.toml\n")
    for words in ("--dry-run", "eu-3 --accept-loss"):
        operator.follow(words)
    operator.has_its_data()
    operator.run("systemctl stop ringleader@eu-1")
    operator.follow("--from-dir")


@pytest.mark.soak
def test_the_guides_on_fresh_machines(tmp_path: Path) -> None:
    need("ip", "openssl", "redis-cli", "useradd", "runuser", "setpriv")
    install(tmp_path / "stand-ins", STAND_INS)
    operator = Operator("deploy", "backup", "repair", "change")
    for part in (deploy, back_up_and_restore, repair_a_node, change, lose_the_majority):
        part(operator)
    # The first is the same as `WAIT`. The tests of replacements and of copies have the others.
    elsewhere = r"^ringleader status .* --wait 60\n$|cluster replace|host=10\."
    assert [it for it in operator.unused if not re.search(elsewhere, it)] == []
    lines = [
        ("source", str(MACHINES_SH)),
        ("cp", "-r", str(ROOT / "deploy"), "machines/clone/"),
        *(("new_machine", *machine, *FOLDERS) for machine in MACHINES.items()),
        *(("on", *step) for step in operator.steps),
    ]
    command = [*PRIVATE, "bash", "-c", "\n".join(map(shlex.join, lines))]
    done = subprocess.run(
        command, cwd=tmp_path, stdout=subprocess.PIPE, encoding="utf-8", timeout=1800
    )
    print(done.stdout)
    if done.returncode == NO_OVERLAY:
        pytest.skip("The kernel does not let root mount an overlay file system.")
    assert done.returncode == 0
    assert "…" not in done.stdout
    said = shape(done.stdout)
    assert [it for it in "".join(operator.outputs).splitlines() if shape(it) not in said] == []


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
