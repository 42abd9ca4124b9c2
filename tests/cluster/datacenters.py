"""The machines of the operator's guides, each in the network namespace of its datacenter.

A machine has its own processes and its own root, which machines.sh makes. The guides' address
10.0.D.N becomes 10.D.1.N, which `Wan` routes to datacenter D.

With RINGLEADER_WHEEL=FILE, `pip` installs that wheel. Otherwise the machines run this clone.
"""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
import sysconfig
from contextlib import ExitStack
from pathlib import Path

import pytest
from cluster.machines import CODE, FOLDERS, MACHINES_SH, NO_OVERLAY, install
from cluster.processes import inside
from cluster.test_manual_commands import shape, tokens
from cluster.wan import Wan

#: The network of the operator, the clients and the storage for backups. It is next to eu.
OUTSIDE = "outside"
DCS = "eu", "us", "ap", OUTSIDE
UNIT = "/etc/systemd/system/ringleader@.service"
PATH = "/run/stand-ins:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

#: Downloads need a network, and systemd and sshd a whole machine. Everything else is real.
STAND_INS = {
    "apt-get": "",
    "scp": '[ "$1" = -r ]; to=${3#root@}; cp -r "$2" "/run/homes/${to%:}/"',
    "python3": f"""
        [ "$1 $2" = "-m venv" ]
        {sys.executable} -m venv --without-pip "$3"
        cp /run/stand-ins/.pip "$3/bin/pip"
    """,
    # The dependencies are those of the tests. Only the first machine compiles the wheel's modules.
    ".pip": f"""
        [ "$*" = "install .[node]" ]
        cd /opt/ringleader
        if [ -d /run/homes/venv ]; then exec cp -a /run/homes/venv/. .; fi
        site=$(echo lib/*/site-packages)
        if wheel=$(ls /run/homes/*.whl 2>/dev/null); then
            {sys.executable} -m pip --python bin/python -q install --no-deps --no-index "$wheel"
        else
            echo {CODE} >$site/clone.pth
            printf '#!/bin/sh\\nexec %s -m ringleader "$@"\\n' $PWD/bin/python >bin/ringleader
            chmod +x bin/ringleader
        fi
        echo {sysconfig.get_path("purelib")} >$site/dependencies.pth
        cp -a . /run/homes/venv
    """,
    "systemctl": f"""
        values() {{ sed -n "s/%i/$node/; s/^$1=//p" {UNIT}; }}
        runs() {{ [ -e /run/$node.pid ] && kill -0 $(</run/$node.pid) 2>/dev/null; }}
        cd /
        for unit in "${{@:2}}"; do
            node=${{unit#ringleader@}}; node=${{node%.service}}
            user=$(values User)
            as_user="setpriv --reuid $user --regid $user --init-groups --no-new-privs"
            case $1 in
            enable) ;;
            start)
                setsid $as_user $(values ExecStart) >>/run/clone/$node.log 2>&1 </dev/null &
                echo $! >/run/$node.pid ;;
            stop) kill $(</run/$node.pid); tail -s 0.05 --pid $(</run/$node.pid) -f /dev/null ;;
            restart) systemctl stop $unit; systemctl start $unit ;;
            reload) MAINPID=$(</run/$node.pid) $as_user sh -ec "$(values ExecReload)" ;;
            reload-or-restart) systemctl $(runs && echo reload || echo start) $unit ;;
            *) exit 1 ;;
            esac
        done
    """,
}


def routed(text: str) -> str:
    """Return a text with the addresses of the test in place of the guides'."""
    return re.sub(r"\b10\.0\.(\d)\.(\d)\b", r"10.\1.1.\2", text)


class Machine:
    """A fresh machine. Its `home` is where commands run, and has the logs of its nodes."""

    def __init__(self, folder: Path, wan: Wan, shown_host: str) -> None:
        self.shown_host, self.host = shown_host, routed(shown_host)
        self.namespace = wan.namespace(DCS[int(self.host.split(".")[1]) - 1])
        (own := folder / self.host).mkdir()
        self.home = folder / "homes" / self.host
        self.home.mkdir()
        install(own / "stand-ins", STAND_INS)
        self._root = own / "machines/own/root"
        lines = [
            ("source", str(MACHINES_SH)),
            ("mount", "--bind", str(self.home), "machines/clone"),
            ("new_machine", "own", self.host, *FOLDERS),
            ("mkdir", f"{self._root}/run/homes"),
            ("mount", "--bind", str(self.home.parent), f"{self._root}/run/homes"),
        ]
        script = "\n".join(map(shlex.join, lines)) + "\necho ready; sleep infinity & wait"
        private = "unshare", "--mount-proc", "--pid", "--kill-child"
        self._process = subprocess.Popen(
            [*inside(self.namespace), *private, "bash", "-c", script],
            cwd=own, stdout=subprocess.PIPE, pass_fds=[self.namespace],
        )  # fmt: skip
        with self._process.stdout as said:
            if said.readline() != b"ready\n":
                assert self._process.wait() == NO_OVERLAY
                pytest.skip("The kernel does not let root mount an overlay file system.")

    def run(self, commands: str) -> str:
        """Run commands as root, and return their output. They must succeed."""
        spaces = {"mount": "mnt", "net": "net", "pid": "pid_for_children"}
        enter = (f"--{key}=/proc/{self._process.pid}/ns/{name}" for key, name in spaces.items())
        shell = "env", "-C", "/run/clone", "bash", "-euo", "pipefail", "-c", routed(commands)
        kept = {key: os.environ[key] for key in ["RINGLEADER_PURE"] if key in os.environ}
        print(f"{self.host}# {commands}", flush=True)
        done = subprocess.run(
            ["nsenter", *enter, "chroot", self._root, *shell],
            env={"PATH": PATH, "HOME": "/root", "COLUMNS": "80", "LANG": "C.UTF-8", **kept},
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            encoding="utf-8", timeout=900,
        )  # fmt: skip
        print(done.stdout, flush=True)
        assert done.returncode == 0, f"{commands}\n{done.stdout}"
        return done.stdout

    def destroy(self) -> None:
        """Kill all its processes, and drop its disk."""
        self._process.kill()
        self._process.wait()


class Operator(ExitStack):
    """A reader who follows the guides, with a computer and machines by the names of their folders.

    Attributes:
        unused: for each page, the blocks of commands that the reader has not come to.
    """

    def __init__(self, folder: Path, *pages: str) -> None:
        super().__init__()
        self.folder, self.machines = folder, dict[str, Machine]()
        fences = {
            page: [it for it in tokens(f"docs/howto/{page}.md") if it.type == "fence"]
            for page in pages
        }
        self._blocks = [block for blocks in fences.values() for block in blocks]
        self.unused = {
            page: {it.content for it in blocks if it.info in ("sh", "toml")}
            for page, blocks in fences.items()
        }
        (folder / "homes").mkdir()
        if wheel := os.environ.get("RINGLEADER_WHEEL"):
            (folder / "homes" / Path(wheel).name).write_bytes(Path(wheel).read_bytes())
        self.wan = self.enter_context(Wan(DCS))

    def new_machine(self, name: str, shown_host: str) -> Machine:
        """Add a machine, and install the software on it."""
        machine = self.machines[name] = Machine(self.folder, self.wan, shown_host)
        self.callback(machine.destroy)
        self.follow("python3 -m venv", name)
        return machine

    def block(self, words: str) -> str:
        """Return the first block with these words."""
        content = next(it.content for it in self._blocks if words in it.content)
        for unused in self.unused.values():
            unused.discard(content)
        return content

    def run(self, commands: str, name: str = "own") -> str:
        return self.machines[name].run(commands)

    def follow(self, words: str, name: str = "own", **changes: str) -> str:
        """Run a block, and compare its output with what the page shows after it, if anything.

        Each of `changes` is the value of an option that differs from the page's.
        """
        commands = self.block(words)
        at = next(at for at, it in enumerate(self._blocks) if it.content == commands)
        for option, value in changes.items():
            commands = re.sub(rf"--{option} \S+", f"--{option} {value}", commands)
        said = self.run(commands, name)
        for shown in (it for it in self._blocks[at + 1 : at + 2] if it.info == "text"):
            assert [it for it in shown.content.splitlines() if shape(it) not in shape(said)] == []
        return said

    def follow_for(self, words: str, name: str, on: str = "", **changes: str) -> str:
        """Run a block with a machine's name and address in place of those that it shows."""
        commands = re.sub(r"\b(eu|us|ap)-1\b", name, self.block(words))
        commands = commands.replace("10.0.1.1", self.machines[name].shown_host)
        for option, value in changes.items():
            commands = re.sub(rf"--{option} \S+", f"--{option} {value}", commands)
        return self.run(commands, on or name)

    def copy(self, path: str, source: str, target: str) -> None:
        self.run(f"scp -r {path} root@{self.machines[target].shown_host}:", source)
