"""The machines of the operator's guides, each in the network namespace of its datacenter.

A machine is a Debian with systemd and sshd, and without a compiler (`debian`). The guides' address
10.0.D.N becomes 10.D.1.N, which `Wan` routes to datacenter D. Their Python becomes the version that
runs the tests, which each machine has beside Debian's own.

The real pip installs a wheel that refers to this clone and to the dependencies of the tests. With
RINGLEADER_WHEELS=FOLDER, it installs those that the guide's command has built there.
"""

import compileall
import os
import re
import subprocess
import sysconfig
import tempfile
from contextlib import ExitStack
from pathlib import Path

from cluster import debian
from cluster.machines import CODE, install
from cluster.processes import inside
from cluster.test_manual_commands import shape, tokens
from cluster.wan import Wan
from support.wheels import write_wheel

from ringleader import __version__

#: The network of the operator, the clients and the storage for backups. It is next to eu.
OUTSIDE = "outside"
DCS = "eu", "us", "ap", OUTSIDE
UNIT = "/etc/systemd/system/ringleader@.service"
FOUNDING_ID = r"\([0-9a-f]{8}\)"
WHEELS = os.environ.get("RINGLEADER_WHEELS")

#: The guides' command for Python. The machines can neither fetch nor compile wheels.
PYTHON = "python3.15"
STAND_IN = """
[ "${*:1:3}" = "-m pip wheel" ] || exec /opt/python/bin/python3 "$@"
cp -r /opt/wheels "${@: -1}"
"""


def routed(text: str) -> str:
    """Return a text with the addresses of the test in place of the guides'."""
    return re.sub(r"\b10\.0\.(\d)\.(\d)\b", r"10.\1.1.\2", text)


class Machine(debian.Debian):
    """A fresh machine at one of the guides' addresses."""

    def __init__(self, folder: Path, wan: Wan, shown_host: str, mounts: list[str]) -> None:
        self.shown_host, self.host = shown_host, routed(shown_host)
        self.namespace = wan.namespace(DCS[int(self.host.split(".")[1]) - 1])
        super().__init__(folder, self.host.replace(".", "-"), self.namespace, mounts)
        self.put("/etc/ssh/sshd_config.d/own.conf", f"ListenAddress {self.host}\n")
        address = "ip", "address", "replace", f"{self.host}/32", "dev", "lo"
        subprocess.run([*inside(self.namespace), *address], pass_fds=[self.namespace], check=True)

    def run(self, commands: str, code: int = 0) -> str:
        return super().run(routed(commands), code)


class Operator(ExitStack):
    """A reader who follows the guides, with a computer and machines by the names of their folders.

    Attributes:
        unused: for each page, the blocks of commands that the reader has not come to.
    """

    def __init__(self, folder: Path, *pages: str) -> None:
        super().__init__()
        self.folder, self.machines = folder, dict[str, Machine]()
        fences = {
            Path(page).name: [it for it in tokens(f"docs/{page}.md") if it.type == "fence"]
            for page in pages
        }
        self._blocks = [block for blocks in fences.values() for block in blocks]
        self.unused = {
            page: {it.content for it in blocks if it.info in ("sh", "toml")}
            for page, blocks in fences.items()
        }
        self._mounts = [f"ro:{folder / 'stand-ins'}:/opt/stand-ins"]
        self._mounts.append(f"ro:{debian.python()}:/opt/python")
        install(folder / "stand-ins", {PYTHON: STAND_IN})
        if WHEELS:
            self._mounts.append(f"ro:{Path(WHEELS).absolute()}:/opt/wheels")
        else:
            paths = {"clone.pth": "/opt/clone\n/opt/dependencies\n"}
            write_wheel(folder / "wheels", __version__, paths)
            self._mounts.append(f"ro:{folder / 'wheels'}:/opt/wheels")
            compileall.compile_dir(CODE, quiet=1)  # the machines cannot write bytecode there
            dependencies = sysconfig.get_path("purelib")
            self._mounts += [f"ro:{CODE}:/opt/clone", f"ro:{dependencies}:/opt/dependencies"]
        self.wan = self.enter_context(Wan(DCS))

    def empty_machine(self, name: str, shown_host: str) -> Machine:
        """Add a machine without ringleader."""
        folder = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=self.folder))
        machine = self.machines[name] = Machine(folder, self.wan, shown_host, self._mounts)
        self.callback(machine.cut_power)
        machine.boot()
        return machine

    def new_machine(self, name: str, shown_host: str) -> Machine:
        """Add a machine, and install the software on it. The first must be the reader's own."""
        machine = self.empty_machine(name, shown_host)
        if name == "own":
            self.follow("pip wheel")
        else:
            self.copy("wheels", "own", name)
        self.follow("-m venv /opt/ringleader", name)
        return machine

    def block(self, words: str) -> str:
        """Return the first block with these words."""
        content = next(it.content for it in self._blocks if words in it.content)
        for unused in self.unused.values():
            unused.discard(content)
        return content

    def run(self, commands: str, name: str = "own", code: int = 0) -> str:
        return self.machines[name].run(commands, code)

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
            lines, found = (re.sub(FOUNDING_ID, "(id)", it) for it in (shown.content, said))
            assert [it for it in lines.splitlines() if shape(it) not in shape(found)] == []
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
