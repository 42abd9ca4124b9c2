"""Runs workload.py in a pod of the lab, and judges what its clients have seen."""

import base64
import contextlib
import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from importlib.metadata import version
from pathlib import Path
from typing import Any, NamedTuple

from cluster.processes import wait_until
from kubernetes import images, workload
from kubernetes.lab import DNS_ADDRESS, PATIENCE_S, Lab
from kubernetes.reader import Reader
from support import deploy

from ringleader import __version__


def install_libraries(lab: Lab) -> None:
    """Install the clients' libraries for the pod, in the versions that the other tests use."""
    packages = [f"{name}=={version(name)}" for name in ("kazoo", "redis")]
    pip = sys.executable, "-m", "pip", "install", "--quiet"
    subprocess.run([*pip, "--target", lab.folder / "libraries", *packages], check=True)


class Event(NamedTuple):
    time: str
    kind: str
    who: str
    what: str


class Clients:
    """The pod runs beside `ringleader-0`, so a test may take away the machine of another node."""

    def __init__(self, reader: Reader, earlier: Sequence[str], authority: Path | None) -> None:
        self._reader = reader
        self._folder = Path(tempfile.mkdtemp(prefix="clients-", dir=reader.folder))
        self._folder.chmod(0o777)
        self.name = f"{reader.namespace}-{self._folder.name.replace('_', '')}"
        shutil.copy(workload.__file__, self._folder)
        (self._folder / "connect.py").write_text(deploy.block("KazooClient"), "utf-8")
        (self._folder / "earlier.json").write_text(json.dumps(earlier), "utf-8")
        if authority:
            shutil.copy(authority, self._folder / workload.AUTHORITY)

    def pod(self) -> dict[str, Any]:
        """Return the pod. The reader's namespace would forbid its mounts of the machine."""
        reader = self._reader
        password = base64.b64decode(reader.get("secret/ringleader", ".data.password")).decode()
        folders = {"app": str(self._folder), "libraries": str(reader.lab.folder / "libraries")}
        container = {
            "name": "clients",
            "image": f"{images.NAME}:{__version__}",
            "command": ["python3", "workload.py"],
            "env": [
                {"name": "PASSWORD", "value": password},
                {"name": "PYTHONPATH", "value": "/libraries"},
            ],
            "volumeMounts": [{"name": name, "mountPath": f"/{name}"} for name in folders],
        }
        spec = {
            "nodeName": reader.machine_of("ringleader-0"),
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "dnsPolicy": "None",
            "dnsConfig": {
                "nameservers": [DNS_ADDRESS],
                "searches": [f"{reader.namespace}.svc.cluster.local"],
            },
            "containers": [container],
            "volumes": [{"name": name, "hostPath": {"path": it}} for name, it in folders.items()],
        }
        return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": self.name}, "spec": spec}

    def events(self, *kinds: str) -> list[Event]:
        whole_lines = (self._folder / "events.jsonl").read_text("utf-8").split("\n")[:-1]
        events = (Event(*json.loads(line)) for line in whole_lines)
        return [it for it in events if it.kind in kinds]

    def keys(self) -> list[str]:
        """Return the keys whose writes have been acknowledged so far."""
        return [it.what for it in self.events("written")]

    def wait_for_locks(self) -> None:
        def are_held() -> bool:
            return {it.who for it in self.events("locked")} >= {*workload.HELD}

        wait_until(are_held, "the clients hold their locks", 180, step=0.5)

    def wait_for_progress(self) -> None:
        """Wait until both writers have written again, and the shared lock has changed hands."""
        known = len(self.events("written", "locked"))

        def go_on() -> bool:
            active = {it.who for it in self.events("written", "locked")[known:]}
            return active >= {"writer", "newcomer", workload.SHARED}

        wait_until(go_on, "the clients go on", PATIENCE_S, step=0.5)

    def finish(self) -> None:
        """End the clients. No write may be lost, and no lock may have had two holders."""
        self.wait_for_progress()
        (self._folder / "stop").touch()
        (checked,) = wait_until(lambda: self.events("checked"), "all keys are read", 180, step=0.5)
        print(f"The clients have read {checked.what} keys back.")
        print(*self.events("error", "lost"), sep="\n")
        assert self.events("violation") == []

    def disturbances(self) -> list[Event]:
        """Return the errors and the lost sessions that the guide's clients have had so far."""
        return [it for it in self.events("error", "lost") if it.who != "newcomer"]

    def refusals(self) -> list[Event]:
        """Return the errors of the client that connects for each write, and never retries."""
        return [it for it in self.events("error") if it.who == "newcomer"]


@contextlib.contextmanager
def clients_of(
    reader: Reader, earlier: Sequence[str] = (), authority: Path | None = None
) -> Iterator[Clients]:
    """Run the clients meanwhile, and then check their writes and locks.

    Args:
        earlier: the keys of earlier clients, which must exist too.
        authority: the certificate of an authority, with which the clients use TLS.
    """
    clients = Clients(reader, earlier, authority)
    reader.lab.create(clients.pod())
    try:
        clients.wait_for_locks()
        clients.wait_for_progress()
        yield clients
        clients.finish()
    finally:
        logs = f"kubectl logs --tail 40 {clients.name} || true"
        reader.lab.run(f"{logs}; kubectl delete pod {clients.name} --wait=false")
