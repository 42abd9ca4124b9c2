"""The containers of deploy/ lose no write through the operations of its README."""

import contextlib
import itertools
import json
import random
import re
import runpy
import shlex
import shutil
import socket
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest
from cluster import wan
from cluster.containers import Container, Engine, Spec, running_engine
from cluster.machines import need
from cluster.processes import ROOT, Connection
from support import deploy

from ringleader.replicated import connect, new_secret

pytestmark = pytest.mark.soak

PASSWORD = "a password of this test"
NAMESPACE = "shop"
COUNTER = """
from dataclasses import dataclass

from ringleader.replicated import command


@dataclass
class Counter:
    total: int = 0

    @command
    def add(self, number: int) -> int:
        self.total += number
        return self.total
"""


@pytest.fixture
def engine(tmp_path: Path) -> Iterator[Engine]:
    need("ip", "nsenter", "setpriv")
    if why := wan.missing():
        pytest.skip(why)
    with running_engine(tmp_path) as made:
        yield made
    for log in tmp_path.glob("*.log"):
        assert not re.findall("Traceback|advice on .*", log.read_text(encoding="utf-8"))


def run(container: Container, *command: str) -> bytes:
    done = container.execute(*command)
    assert done.returncode == 0, (done.stdout + done.stderr).decode()
    return done.stdout


def as_documented(engine: Engine, words: str) -> bytes:
    """Run the page's first command with these words, in the container that the page names."""
    page = (ROOT / "deploy" / "README.md").read_text(encoding="utf-8")
    pattern = r"^ *(?:kubectl|docker compose) exec (?:-T )?(\S+) (?:-- )?([^>\n]*)"
    found = re.findall(pattern, page, re.MULTILINE)
    name, command = next(it for it in found if it[0] in engine.running and words in it[1])
    return run(engine.running[name], *shlex.split(command))


class StatefulSet:
    """Starts and replaces the pods of kubernetes.yaml, as Kubernetes would."""

    def __init__(self, engine: Engine) -> None:
        manifests = deploy.manifests()
        self.engine, self.secret = engine, new_secret()
        self.spec = manifests["StatefulSet/ringleader"]["spec"]
        self.service = manifests[f"Service/{self.spec['serviceName']}"]["spec"]
        self.ordinals = range(self.spec["replicas"])
        #: What the user adds to the image or the manifest.
        self.variables: dict[str, str] = {}
        self.mounts: dict[str, tuple[Path, bool]] = {}

    def _volume(self, pod: str, name: str) -> Path:
        spec = self.spec["template"]["spec"]
        owner = f"0:{spec['securityContext']['fsGroup']}"
        path = self.engine.volume(f"{name}-{pod}", owner, 0o2775)
        volumes = {it["name"]: it for it in spec["volumes"]}
        if name not in volumes:
            assert name in [it["metadata"]["name"] for it in self.spec["volumeClaimTemplates"]]
            (path / "lost+found").mkdir(0o700, exist_ok=True)
        elif "secret" in volumes[name]:
            for key, text in {"secret": self.secret, "password": PASSWORD}.items():
                (path / key).write_text(text, encoding="utf-8")
                (path / key).chmod(volumes[name]["secret"]["defaultMode"])
        return path

    def pod(self, ordinal: int) -> Spec:
        name, image, pod = f"ringleader-{ordinal}", self.engine.image, self.spec["template"]["spec"]
        (container,) = pod["containers"]
        fields = {
            "metadata.namespace": NAMESPACE,
            "metadata.labels['topology.kubernetes.io/zone']": f"zone-{ordinal % 3}",
        }
        variables = dict(self.variables)
        for it in container["env"]:
            value = it.get("value") or fields[it["valueFrom"]["fieldRef"]["fieldPath"]]
            variables[it["name"]] = re.sub(r"\$\((\w+)\)", lambda m: variables[m[1]], value)
        ports = {it["name"]: it["containerPort"] for it in container["ports"]}
        mounts = {
            it["mountPath"]: (self._volume(name, it["name"]), not it.get("readOnly"))
            for it in container["volumeMounts"]
        }
        return Spec(
            hostname=name,
            dns_name=f"{name}.{self.spec['serviceName']}.{NAMESPACE}.svc",
            command=container.get("command", image.entry_point)
            + container.get("args", image.command),
            environment=variables,
            user="{runAsUser}:{runAsGroup}".format(**pod["securityContext"]),
            mounts=mounts | self.mounts,
            is_read_only=container["securityContext"]["readOnlyRootFilesystem"],
            grace_s=pod["terminationGracePeriodSeconds"],
            client_port=ports["client"],
            http_port=ports["http"],
            probes={
                key: it | {"httpGet": it["httpGet"] | {"port": ports[it["httpGet"]["port"]]}}
                for key, it in container.items()
                if key.endswith("Probe")
            },
            is_named_before_ready=self.service.get("publishNotReadyAddresses", False),
        )

    def start(self, ordinals: Iterable[int]) -> None:
        """Start pods, and wait until the readiness probes of all pods succeed."""
        for ordinal in ordinals:
            pod = self.engine.start(self.pod(ordinal))
            if self.spec.get("podManagementPolicy") != "Parallel":
                self._wait_until_ready(pod)
        pods = self.engine.running.values()
        self.engine.wait_until(
            lambda: all(it.is_named and it.probes["readinessProbe"].successes for it in pods),
            "all readiness probes succeed",
        )

    def replace(self, ordinal: int) -> None:
        """Make one step of a rolling update."""
        self.engine.stop(f"ringleader-{ordinal}")
        self._wait_until_ready(self.engine.start(self.pod(ordinal)))

    def _wait_until_ready(self, pod: Container) -> None:
        probe = pod.probes["readinessProbe"]
        self.engine.wait_until(lambda: probe.passes, f"{pod.spec.hostname} is ready")


def compose_services(engine: Engine) -> dict[str, Spec]:
    """Return the containers of compose.yaml, with a new secret."""
    image, given = (
        engine.image,
        {"RINGLEADER_SECRET": new_secret(), "RINGLEADER_PASSWORD": PASSWORD},
    )
    specs = {}
    for name, service in deploy.compose()["services"].items():
        mounts = {
            path: (engine.volume(f"tmp-{name}", "0:0", 0o1777), True) for path in service["tmpfs"]
        }
        for volume, path in (it.split(":") for it in service["volumes"]):
            assert path == image.volume  # so Docker gives it the owner of the image's folder
            mounts[path] = engine.volume(volume, image.user, 0o700), True
        client_port, http_port, *_ = (int(it.rpartition(":")[2]) for it in service["ports"])
        specs[name] = Spec(
            hostname=service["hostname"],
            dns_name=name,
            command=image.entry_point + service.get("command", image.command),
            environment={
                key: re.sub(r"\$\{(\w+):\?.*\}", lambda m: given[m[1]], value)
                for key, value in service["environment"].items()
            },
            user=image.user,
            mounts=mounts,
            is_read_only=service["read_only"],
            grace_s=float(service["stop_grace_period"].removesuffix("s")),
            client_port=client_port,
            http_port=http_port,
        )
    return specs


def wait_until_healthy(engine: Engine) -> None:
    """Wait until the image's health check passes in all containers."""
    for it in engine.running.values():
        engine.wait_until(
            lambda it=it: it.is_named and it.execute(*engine.image.health_check).returncode == 0,
            f"{it.spec.hostname} is healthy",
            step=0.5,
        )


@contextlib.contextmanager
def connected(container: Container, seconds: float, port: int = 0) -> Iterator[Connection]:
    address = container.address, port or container.spec.client_port
    with Connection(socket.create_connection(address, seconds)) as connection:
        assert connection.call("AUTH", PASSWORD) == b"OK"
        yield connection


class Writer:
    """Writes new keys through random containers, and remembers those that were acknowledged."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.acknowledged: list[int] = []
        self._ending = threading.Event()
        self._thread = threading.Thread(target=self._write)

    def __enter__(self) -> Writer:
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._ending.set()
        self._thread.join()

    def _write(self) -> None:
        numbers, rng = itertools.count(), random.Random(1)
        while not self._ending.wait(0.02):
            containers = list(self.engine.running.values())
            if not containers:
                continue
            with contextlib.suppress(OSError), connected(rng.choice(containers), 1) as connection:
                for number in itertools.islice(numbers, 10):
                    if connection.call("SET", f"key:{number}", number) != b"OK":
                        break
                    self.acknowledged.append(number)
                    self._ending.wait(0.01)

    def check(self) -> None:
        """Check that writes go on, and that every container has all of them."""
        goal = len(self.acknowledged) + 20
        self.engine.wait_until(lambda: len(self.acknowledged) >= goal, "writes succeed")
        for container in self.engine.running.values():
            check_keys(container, list(self.acknowledged))


def check_keys(container: Container, numbers: list[int]) -> None:
    with connected(container, 20) as connection:
        connection.send(*(("GET", f"key:{number}") for number in numbers))
        assert [connection.reply() for _ in numbers] == [b"%d" % it for it in numbers]


def check_listing(engine: Engine, numbers: list[int]) -> None:
    """Check that a cluster client, which asks each master, sees each of these keys once."""
    expected, containers = {b"key:%d" % it for it in list(numbers)}, engine.running.values()
    with connected(next(iter(containers)), 10) as connection:
        masters = {tuple(it[2][:2]) for it in connection.call("CLUSTER", "SLOTS")}
    assert len(masters) > 1
    listed = []
    for host, port in masters:
        (master,) = (it for it in containers if it.spec.dns_name == host.decode())
        with connected(master, 10, port) as connection:
            listed += connection.call("KEYS", "*")
    assert sorted(it for it in listed if it in expected) == sorted(expected)


def nodes(engine: Engine) -> dict[str, dict]:
    """Return the nodes of the cluster map, once the cluster is healthy and nothing moves."""
    first = next(iter(engine.running.values()))
    status = {}

    def is_settled() -> bool:
        done = first.execute("ringleader", "cluster", "status", "--json")
        status.update(json.loads(done.stdout or "{}"))
        print(status.get("problems"), done.stderr.decode())
        return done.returncode == 0 and not status["moves"]

    engine.wait_until(is_settled, "the cluster is healthy", step=1)
    return {it["name"]: it for it in status["nodes"]}


def restore(pods: StatefulSet, backup: bytes) -> None:
    """Delete the pods and their data, and start new ones from this backup."""
    for name in list(pods.engine.running):
        pods.engine.kill(name)
    for volume in (pods.engine.folder / "volumes").glob("*-ringleader-*"):
        shutil.rmtree(volume)
    pods.variables["RINGLEADER_RESTORE"] = "/data/orders.backup"
    for ordinal in pods.ordinals:
        (pods.pod(ordinal).mounts["/data"][0] / "orders.backup").write_bytes(backup)
    pods.start(pods.ordinals)


@pytest.mark.ci
def test_pods_start_change_all_addresses_and_scale(engine: Engine) -> None:
    pods = StatefulSet(engine)
    with Writer(engine) as writer:
        pods.start(pods.ordinals)
        writer.check()

        for name in list(engine.running):
            engine.kill(name)
        pods.start(pods.ordinals)
        writer.check()

        pods.start([3])
        seen = nodes(engine)
        assert [seen[f"ringleader-{it}"]["zone"] for it in range(4)] == [
            f"zone-{it}" for it in "0120"
        ]
        assert seen["ringleader-3"]["shards"] == 0  # one shard cannot be shared
        for words in (["split", "--shards", "4"], ["rebalance"]):
            run(engine.running["ringleader-0"], "ringleader", "cluster", *words)
        assert nodes(engine)["ringleader-3"]["shards"] > 0
        check_listing(engine, writer.acknowledged)
        writer.check()

        as_documented(engine, "cluster remove")
        engine.stop("ringleader-3")
        assert nodes(engine).keys() == engine.running.keys()
        writer.check()


def test_a_rolling_update_stops_a_pod_only_when_that_is_safe(engine: Engine) -> None:
    pods = StatefulSet(engine)
    with Writer(engine) as writer:
        pods.start(pods.ordinals)
        writer.check()
        for ordinal in reversed(pods.ordinals):
            pods.replace(ordinal)
            pod = engine.running[f"ringleader-{ordinal}"]
            status = json.loads(run(pod, "ringleader", "cluster", "status", "--json"))
            assert [it["stop_risks"] for it in status["nodes"]] == [[], [], []]
        as_documented(engine, "cluster upgrade --finish")
        writer.check()


def test_compose_starts_and_replaces_a_lost_volume(engine: Engine) -> None:
    services = compose_services(engine)
    with Writer(engine) as writer:
        alone = engine.start(services["node-1"])
        engine.wait_until(lambda: alone.is_named, "node-1 waits for the others")
        assert alone.execute(*engine.image.health_check).returncode == 1
        engine.start(services["node-2"])
        engine.start(services["node-3"])
        wait_until_healthy(engine)
        writer.check()
        as_documented(engine, "status")
        with connected(alone, 10) as connection:
            told = {
                tuple(node[:2]) for it in connection.call("CLUSTER", "SLOTS") for node in it[2:]
            }
        normal = {(b"127.0.0.1", it.client_port) for it in services.values()}
        second = {
            (b"127.0.0.1", int(it.environment["RINGLEADER_SECOND_PORT"]))
            for it in services.values()
        }
        # Only the leader of slot 0 is named with its normal port.
        assert told <= normal | second
        assert len(told & normal) == 1
        assert len(told & second) >= 2

        engine.kill("node-1")
        shutil.rmtree(services["node-1"].mounts[engine.image.volume][0])
        engine.volume("node-1", engine.image.user, 0o700)
        engine.start(services["node-1"])
        wait_until_healthy(engine)
        nodes(engine)
        engine.stop("node-2")  # from here on, no write succeeds without node-1
        writer.check()


def test_pods_replicate_a_class(engine: Engine) -> None:
    pods, code = StatefulSet(engine), engine.volume("code", "0:0", 0o755)
    (code / "counter.py").write_text(COUNTER, encoding="utf-8")
    pods.mounts[engine.image.workdir] = code, False
    pods.variables["RINGLEADER_CLASS"] = "counter:Counter"
    (container,) = pods.spec["template"]["spec"]["containers"]
    of_the_store = "RINGLEADER_PASSWORD_FILE", "RINGLEADER_SECOND_PORT", "RINGLEADER_LOCKS_ADDRESS"
    container["env"] = [it for it in container["env"] if it["name"] not in of_the_store]
    counter = runpy.run_path(str(code / "counter.py"), run_name="counter")["Counter"]

    def add() -> int:
        addresses = [f"{it.address}:{it.spec.client_port}" for it in engine.running.values()]
        with connect(counter, addresses, token=token) as client:
            return client.get().add(1)

    pods.start(pods.ordinals)
    token = as_documented(engine, "ringleader token").decode()
    assert add() == 1
    for name in list(engine.running):
        engine.stop(name)
    pods.start([*pods.ordinals, 3])
    assert add() == 2
    assert len(nodes(engine)) == 4
    as_documented(engine, "cluster remove")
    engine.stop("ringleader-3")
    assert add() == 3

    as_documented(engine, "ringleader backup")
    saved = run(engine.running["ringleader-0"], "cat", "/tmp/orders.backup")
    assert add() == 4
    restore(pods, saved)
    assert add() == 4
