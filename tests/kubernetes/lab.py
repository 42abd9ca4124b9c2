"""A real Kubernetes of four machines, each in Linux namespaces of its own.

The network has no way out, and no setting of the kernel changes. All processes end with the process
that has started the lab. Pods have no cgroup controllers, so a memory limit is neither enforced nor
seen by a node. Volumes are folders, and nothing enforces a NetworkPolicy.

The control plane is at 10.88.0.1. Machine N is at 10.88.0.1N, and its pods are in 10.244.N.0/24.
"""

import contextlib
import json
import os
import secrets
import shlex
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from cluster import debian
from cluster.machines import need
from cluster.processes import ROOT, wait_until
from support.needs import HELM, needs_micromamba

HERE = Path(__file__).parent
#: The number of each machine.
MACHINES = {f"machine-{number}": str(number) for number in (1, 2, 3, 4)}
CONTROL_PLANE = "control-plane"
DNS_ADDRESS = "10.96.0.10"
#: For how long CoreDNS lets a name be cached, by its own default and as kubeadm sets it up.
DEFAULT_CACHE_S, KUBEADM_CACHE_S = 5, 30
#: The folders into which .ci/kubernetes installs the programs.
KUBERNETES, CONTAINERD = ROOT / "build/kubernetes", ROOT / "build/containerd"
#: How long any one step may take on a busy machine.
PATIENCE_S = 600


def install_programs() -> None:
    """Install what the lab needs below build/, or skip the test if there can be no lab."""
    need("buildah", "ip", "mmdebstrap", "nft", "nsenter", "openssl", "setpriv")
    needs_micromamba()
    subprocess.run([ROOT / ".ci/kubernetes", "--lab"], check=True)


class Host:
    """A script of this folder that runs as PID 1, in namespaces and a cgroup of its own."""

    def __init__(self, script: list[str], environment: dict[str, str], log: Path) -> None:
        self._cgroup = debian.new_cgroup()
        command = [*debian.in_cgroup(self._cgroup), "setpriv", "--pdeathsig", "KILL", "unshare"]
        command += ["--net", "--pid", "--uts", "--ipc", "--cgroup", "--mount-proc", "--kill-child"]
        with log.open("ab") as output:
            self._process = subprocess.Popen(
                [*command, HERE / script[0], *script[1:]],
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        own = self._process.pid
        self._children = Path(f"/proc/{own}/task/{own}/children")
        #: The id of its PID 1, as seen from outside.
        self.pid: str = wait_until(lambda: self._children.read_text("ascii").strip(), "it runs")

    def kill(self) -> None:
        """End all its processes at once, as a power cut does."""
        if self._process.poll() is None:
            os.kill(int(self.pid), signal.SIGKILL)
        self._process.wait()
        debian.remove_cgroup(self._cgroup)


class Lab:
    """The control plane and the machines. Their logs are in `folder / "logs"`."""

    def __init__(self, folder: Path) -> None:
        self.folder, self._hosts = folder, dict[str, Host]()
        self._token = secrets.token_hex(16)
        programs = [HELM.parent, KUBERNETES / "bin", CONTAINERD / "usr/bin"]
        programs += [CONTAINERD / "usr/sbin", os.environ["PATH"]]
        self.environment = {
            "PATH": os.pathsep.join(map(str, programs)),
            "HOME": str(folder),
            "LAB": str(folder),
            "KUBECONFIG": str(folder / "kubeconfig"),
            "CNI_PLUGINS": str(CONTAINERD / "usr/lib/cni"),
        }

    def start(self) -> None:
        (self.folder / "logs").mkdir()
        (self.folder / "tokens.csv").write_text(f"{self._token},admin,1,system:masters\n", "ascii")
        self.write_kubeconfig(self.folder / "kubeconfig", "default")
        self.cache_names(DEFAULT_CACHE_S)
        self._start_host(CONTROL_PLANE, "control-plane.sh")
        self.run("until kubectl get --raw /readyz 2>/dev/null; do sleep 1; done")
        self.run(f"kubectl apply -f {shlex.quote(str(HERE / 'config/cluster.yaml'))}")
        self.create(*map(_dns_endpoint, MACHINES))
        for machine in MACHINES:
            self.switch_on(machine)
        self.wait_for_machines()

    def stop(self) -> None:
        """End all processes, and delete all but the logs."""
        for name in reversed([*self._hosts]):
            self._hosts.pop(name).kill()
        for name in (*MACHINES, "volumes"):
            shutil.rmtree(self.folder / name, ignore_errors=True)

    def _start_host(self, name: str, *script: str) -> None:
        log = self.folder / "logs" / f"{name}.log"
        self._hosts[name] = Host([*script, *MACHINES.values()], self.environment, log)

    def _link(self, arguments: str) -> None:
        """Run `ip link` in the control plane's network, with the real machine's process ids."""
        enter = ["nsenter", "--target", self._hosts[CONTROL_PLANE].pid, "--net"]
        subprocess.run([*enter, "ip", "link", *arguments.split()], check=True)

    def switch_on(self, machine: str) -> None:
        number = MACHINES[machine]
        self._start_host(machine, "machine.sh", number)
        # A machine keeps its hardware address, which the others may remember.
        peer = f"name eth0 address 02:00:00:00:00:1{number} netns {self._hosts[machine].pid}"
        self._link(f"add {machine} master bridge0 up type veth peer {peer}")

    def cut_power(self, machine: str) -> None:
        self._link(f"delete {machine}")  # first, so that no connection is closed in good order
        self._hosts.pop(machine).kill()

    def wait_for_machines(self) -> None:
        wait = f"kubectl wait --for=condition=Ready node {' '.join(MACHINES)}"
        self.run(f"until {wait} 2>/dev/null; do sleep 1; done")

    def cache_names(self, seconds: int) -> None:
        """Set for how long each machine's DNS server may answer with a pod's old address."""
        text = (HERE / "config/Corefile").read_text("ascii").replace("SECONDS", str(seconds))
        (self.folder / "Corefile.new").write_text(text, "ascii")
        (self.folder / "Corefile.new").replace(self.folder / "Corefile")

    def write_kubeconfig(self, path: Path, namespace: str) -> None:
        server = {"server": "https://10.88.0.1:6443", "insecure-skip-tls-verify": True}
        context = {"cluster": "lab", "user": "lab", "namespace": namespace}
        content = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "lab", "cluster": server}],
            "users": [{"name": "lab", "user": {"token": self._token}}],
            "contexts": [{"name": "lab", "context": context}],
            "current-context": "lab",
        }
        path.touch(0o600)
        path.write_text(json.dumps(content), "ascii")

    def run(self, commands: str, host: str = CONTROL_PLANE, given: str = "") -> str:
        """Run commands in bash, and return their standard output. They must succeed."""
        print(f"$ {commands}", flush=True)
        enter = ["nsenter", "--target", self._hosts[host].pid, "--all"]
        done = subprocess.run(
            [*enter, "timeout", str(PATIENCE_S), "bash", "-euo", "pipefail", "-c", commands],
            env=self.environment,
            input=given,
            capture_output=True,
            encoding="utf-8",
        )
        print(done.stdout, done.stderr, sep="", flush=True)
        assert done.returncode == 0, f"{commands}\n{done.stdout}{done.stderr}"
        return done.stdout

    def create(self, *objects: dict[str, Any]) -> None:
        listed = {"apiVersion": "v1", "kind": "List", "items": objects}
        self.run("kubectl create -f - >/dev/null", given=json.dumps(listed))

    def load(self, archive: Path, machines: Iterable[str] = MACHINES) -> None:
        """Give an image to machines, in place of a registry."""
        command = f"ctr --namespace k8s.io images import {shlex.quote(str(archive))}"
        with ThreadPoolExecutor() as threads:
            for machine in [threads.submit(self.run, command, name) for name in machines]:
                machine.result()

    def add_volumes(self, count: int) -> None:
        """Create empty volumes that every machine can mount, like the disks of a cloud."""
        (self.folder / "volumes").mkdir(exist_ok=True)
        folders = [Path(tempfile.mkdtemp(dir=self.folder / "volumes")) for _ in range(count)]
        for folder in folders:
            folder.chmod(0o755)
            (folder / "lost+found").mkdir(0o700)
        self.create(*map(_volume, folders))


def _dns_endpoint(machine: str) -> dict[str, Any]:
    return {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": f"dns-{machine}", "labels": {"kubernetes.io/service-name": "dns"}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": ["10.88.0.1"], "nodeName": machine}],
        "ports": [{"name": "dns", "port": int(f"105{MACHINES[machine]}"), "protocol": "UDP"}],
    }


def _volume(folder: Path) -> dict[str, Any]:
    anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"generateName": "disk-"},
        "spec": {
            "storageClassName": "disk",
            "capacity": {"storage": "10Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(folder)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
        },
    }


@contextlib.contextmanager
def running_lab(folder: Path) -> Iterator[Lab]:
    lab = Lab(folder)
    try:
        lab.start()
        yield lab
    finally:
        lab.stop()
