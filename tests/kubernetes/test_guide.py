"""The steps of deploy/README.md work on a real Kubernetes, while clients check writes and locks.

All tests share one lab, so they are in one file. Each has a namespace of its own.
"""

import json
import re
import shutil
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import releases
from cluster.test_containers import COUNTER
from kubernetes import images, revisions
from kubernetes.clients import clients_of, install_libraries
from kubernetes.lab import (
    DEFAULT_CACHE_S,
    KUBEADM_CACHE_S,
    MACHINES,
    Lab,
    install_programs,
    running_lab,
)
from kubernetes.reader import Reader
from support import deploy
from support.certificates import Authority

from ringleader import __version__

pytestmark = [pytest.mark.soak, pytest.mark.needs("redis-cli")]

PODS = ["ringleader-0", "ringleader-1", "ringleader-2"]
TRIAL = {"trial": True, "nodeSelector": {"kubernetes.io/hostname": "machine-1"}}
ADD_ONE = """
import sys
from counter import Counter
from ringleader.replicated import connect

with connect(Counter, ["ringleader:6379"], token=sys.stdin.read()) as client:
    print(client.get().add(1))
"""
VERIFY_PEERS_SERVICE = """
import socket, ssl

context = ssl.create_default_context(cafile="/etc/ringleader-tls/ca.crt")
connection = socket.create_connection(("ringleader-peers", 6379))
context.wrap_socket(connection, server_hostname="ringleader-peers")
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    install_programs()
    folder = tmp_path_factory.mktemp("kubernetes")
    archives = images.pause(folder), images.current()
    with running_lab(folder) as lab:
        for archive in archives:
            lab.load(archive)
        install_libraries(lab)
        yield lab


@pytest.fixture
def reader(lab: Lab) -> Iterator[Reader]:
    with Reader(lab) as reader:
        yield reader


@pytest.fixture
def _long_dns_caches(lab: Lab) -> Iterator[None]:
    """Not all tests use these caches, because a restarted pod often waits for one to expire."""
    lab.cache_names(KUBEADM_CACHE_S)
    yield
    lab.cache_names(DEFAULT_CACHE_S)


def redis_cli(reader: Reader, command: str) -> str:
    """Run a command through the guide's forwarded port."""
    login = deploy.block("REDISCLI_AUTH=$(kubectl").splitlines()[0]
    return reader.run(f"""
        {deploy.block("port-forward").strip()} >forwarding &
        trap "kill $! || true" EXIT
        until grep -qs 26379 forwarding; do sleep 0.2; done
        rm forwarding
        {login}
        {command}
    """).strip()


def test_the_lab_has_no_way_out_and_cannot_change_the_kernel(lab: Lab) -> None:
    links = lab.run("ip -brief link").splitlines()
    assert {it.split()[0].partition("@")[0] for it in links} == {"lo", "bridge0", *MACHINES}
    assert lab.run("ip route show default") == ""
    for machine in MACHINES:
        for path in ("/proc/sys/vm/swappiness", "/sys/module", "/etc"):
            lab.run(f"test -e {path}; test ! -w {path}", machine)


def test_a_trial_starts_on_one_machine_and_keeps_its_data(reader: Reader) -> None:
    reader.install(**TRIAL)
    assert {reader.machine_of(pod) for pod in PODS} == {"machine-1"}
    assert redis_cli(reader, deploy.block("REDISCLI_AUTH=$(kubectl")) == "OK"

    # The lab cannot enlarge the claims, but it can take the steps that follow that.
    pods = reader.get("pods", ".items[*].metadata.uid")
    reader.values["data"] = {"size": "20Gi"}
    reader.run("\n".join(deploy.block("--cascade=orphan").splitlines()[:2]))
    reader.run("kubectl rollout status statefulset/ringleader")
    assert reader.get("pods", ".items[*].metadata.uid") == pods

    secret = reader.get("secret/ringleader", ".data")
    reader.run("helm uninstall ringleader; kubectl wait --for=delete pod --all --timeout=5m")
    reader.install()
    assert reader.get("secret/ringleader", ".data") == secret
    assert redis_cli(reader, "redis-cli get greeting") == "hello"

    reader.run("kubectl delete secret ringleader")
    with pytest.raises(AssertionError, match="The Secret ringleader is missing"):
        reader.follow("helm upgrade ringleader")
    reader.run("helm uninstall ringleader; helm install ringleader deploy/chart -f values.yaml")
    new = reader.get("secret/ringleader", ".data")
    assert {*json.loads(new).values()}.isdisjoint(json.loads(secret).values())


def roll_out(lab: Lab, count: int) -> int:
    """Start a cluster, and restart all its pods so often. The guide's clients must not notice.

    Returns:
        The number of rollouts in which a new connection has failed.
    """
    addresses, refusing_count = set(), 0
    with Reader(lab) as reader:
        reader.install(cpu="100m")
        assert len({reader.machine_of(pod) for pod in PODS}) == 3
        with clients_of(reader) as clients:
            for _ in range(count):
                refusals = clients.refusals()
                reader.run("kubectl rollout restart statefulset/ringleader")
                reader.run("kubectl rollout status statefulset/ringleader")
                addresses |= {*reader.get("pods", ".items[*].status.podIP").split()}
                refusing_count += clients.refusals() != refusals
                assert clients.disturbances() == []
        assert clients.disturbances() == []
    assert len(addresses) == 3 * count
    return refusing_count


@pytest.mark.usefixtures("_long_dns_caches")
def test_ten_rollouts_cost_no_error_and_no_lock(lab: Lab) -> None:
    """A rollout mostly waits, so several clusters share the ten."""
    with ThreadPoolExecutor() as threads:
        clusters = [threads.submit(roll_out, lab, count) for count in (4, 3, 3)]
    # Without the pods' preStop sleep, nearly every rollout refuses connections. With it, one does
    # only if a busy machine keeps kube-proxy waiting for longer than that sleep.
    assert sum(it.result() for it in clusters) <= 3


@pytest.mark.usefixtures("_long_dns_caches")
def test_the_manifest_of_the_last_release_upgrades(reader: Reader) -> None:
    reader.lab.load(images.released())
    releases.check_out(releases.LAST, reader.folder / "released", "deploy/kubernetes.yaml")
    reader.follow("kubectl create secret generic ringleader ")
    reader.run(f"cd released\n{deploy.block('kubernetes.yaml')}")
    assert {it["version"] for it in reader.nodes().values()} == {images.released_version()}
    # The old pods have no preStop sleep, so clients may get errors.
    with clients_of(reader):
        reader.check_health()
        reader.follow("kubernetes.yaml")
        reader.follow("cluster upgrade --finish")
        assert {it["version"] for it in reader.nodes().values()} == {__version__}


def test_a_release_outlasts_renders_a_new_password_rollbacks_and_an_upgrade(lab: Lab) -> None:
    def run(scenario: Callable[[Reader], None]) -> None:
        with Reader(lab) as reader:
            scenario(reader)

    lab.load(images.released())
    with ThreadPoolExecutor(len(revisions.SCENARIOS)) as threads:
        runs = [threads.submit(run, it) for it in revisions.SCENARIOS]
    if failures := [error for it in runs if (error := it.exception())]:
        raise BaseExceptionGroup("These scenarios have failed.", failures)


def test_a_drain_and_scaling_cost_no_error_and_no_lock(reader: Reader) -> None:
    reader.install(env={"RINGLEADER_SHARDS": "4"})  # so that a fourth pod gets a share
    secret = reader.get("secret/ringleader", ".data")
    with clients_of(reader) as clients:
        machine = reader.machine_of("ringleader-1")
        try:
            reader.follow("kubectl drain", machine)
            reader.run("kubectl rollout status statefulset/ringleader")
            assert reader.machine_of("ringleader-1") != machine
        finally:
            reader.run(f"kubectl uncordon {machine}")

        reader.change(size=4)
        reader.follow("cluster status --watch")
        assert reader.nodes()["ringleader-3"]["shards"] > 0

        reader.follow("cluster remove")
        reader.change(size=3)
        reader.follow("kubectl delete pvc data-ringleader-3")
        assert [*reader.nodes()] == PODS

        reader.follow("cluster add")
        reader.change(size=4)
        reader.follow("zone=eu-west-1a")
        assert reader.nodes()["ringleader-3"]["zone"] == "eu-west-1a"
    assert clients.disturbances() == []
    assert reader.get("secret/ringleader", ".data") == secret


def test_a_lost_machine_and_its_volume_are_replaced(reader: Reader) -> None:
    reader.install()
    machine = reader.machine_of("ringleader-1")
    volume = reader.get("pvc/data-ringleader-1", ".spec.volumeName")
    with clients_of(reader) as clients:
        reader.lab.cut_power(machine)
        try:
            clients.wait_for_progress()
            reader.follow("out-of-service", machine)
            assert [*reader.nodes()] == PODS
            assert reader.machine_of("ringleader-1") != machine
        finally:
            reader.lab.switch_on(machine)
            reader.run(f"kubectl taint node {machine} node.kubernetes.io/out-of-service-")
            reader.lab.wait_for_machines()

        reader.follow("kubectl delete pvc data-ringleader-1")
        assert reader.get("pvc/data-ringleader-1", ".spec.volumeName") != volume
        assert reader.nodes()["ringleader-1"]["shards"] > 0


def test_a_running_cluster_turns_on_tls(reader: Reader) -> None:
    authority = Authority(reader.folder / "authority")
    guide = (deploy.FOLDER / "README.md").read_text("utf-8").replace("NAMESPACE", reader.namespace)
    listed = guide.partition("get a certificate for the names")[2].partition("\n\n")[0]
    names = ",".join(f"DNS:{it}" for it in re.findall("`(.*?)`", listed))
    certificate = authority.issue("store", f"subjectAltName={names}")
    shutil.copy(certificate, reader.folder / "tls.crt")
    shutil.copy(certificate.with_suffix(".key"), reader.folder / "tls.key")
    shutil.copy(authority.pem, reader.folder / "ca.crt")

    reader.install()
    with clients_of(reader) as plain:
        reader.follow("ringleader-tls --from-file")
        reader.add_values("allowPlain")
        reader.change()
    with clients_of(reader, plain.keys(), authority.pem) as encrypted:
        del reader.values["tls"]["allowPlain"]
        reader.change()
        reader.follow("ringleader backup")
    assert plain.disturbances() + encrypted.disturbances() == []
    assert redis_cli(reader, "redis-cli --tls --cacert ca.crt ping") == "PONG"
    assert redis_cli(reader, "redis-cli ping || true") != "PONG"
    reader.run(f"kubectl exec ringleader-0 -- python3 -c '{VERIFY_PEERS_SERVICE}'")


def test_a_running_cluster_gets_backups_and_is_restored(reader: Reader) -> None:
    reader.install()
    with clients_of(reader) as clients:
        reader.add_values("backups: ")
        reader.check_health()
        reader.follow("--cascade=orphan")
        scheduled = reader.run("""
            until kubectl exec ringleader-2 -- sh -c 'ls /backups/*/*.backup'; do sleep 2; done
        """).split()[0]
        saved = clients.keys()
        reader.follow("ringleader backup")
    assert clients.disturbances() == []
    assert redis_cli(reader, "redis-cli set later yes") == "OK"

    reader.follow("helm uninstall")
    reader.follow("restore=true")
    # The backup has the locks of the old clients, which must be free for the new ones.
    with clients_of(reader, saved):
        assert redis_cli(reader, "redis-cli exists later") == "0"
        reader.run(f"kubectl exec ringleader-2 -- ringleader backup {scheduled} --verify")
        reader.change()
    assert reader.get("pod/ringleader-0", ".spec.initContainers") == ""


def test_a_class_is_replicated_and_restored(reader: Reader) -> None:
    def add_one() -> int:
        token = (reader.folder / "token.txt").read_text("utf-8")
        return int(reader.run(f"kubectl exec -i ringleader-0 -- python3 -c '{ADD_ONE}'", token))

    reader.add_values("class: ")
    (context := reader.folder / "counter").mkdir()
    (context / "counter.py").write_text(COUNTER, "utf-8")
    (context / "Dockerfile").write_text(deploy.block("FROM ringleader"), "utf-8")
    reader.lab.load(images.derived(context, reader.values["image"]), ["machine-1"])
    reader.values |= TRIAL
    # Kubernetes must also accept the values that no other test sets.
    reader.install(
        args=["serve"],
        memory="1Gi",
        data={"size": "1Gi", "storageClass": "disk"},
        env={"RINGLEADER_SHARDS": "2"},
        imagePullSecrets=[{"name": "registry"}],
        tolerations=[{"key": "dedicated", "operator": "Exists"}],
        networkPolicy={"enabled": True, "monitoring": [{"namespaceSelector": {}}]},
    )
    reader.follow("ringleader token")
    assert add_one() == 1
    reader.follow("ringleader backup")
    assert add_one() == 2

    reader.follow("helm uninstall")
    reader.values["size"] = 4  # the fourth pod joins the others, and needs no copy
    reader.follow("restore=true")
    assert add_one() == 2
    assert len(reader.nodes()) == 4


def test_three_datacenters_form_one_cluster(reader: Reader) -> None:
    reader.follow("kubectl create secret generic ringleader ")
    reader.add_values("datacenter:")
    reader.values["datacenter"]["peers"][2] += ".cluster.local"
    command = deploy.block("helm install eu").strip()
    reader.run(f"{command} --set size=2")
    reader.run(command.replace("eu", "us"))
    reader.run(f"{command.replace('eu', 'ap')} --set datacenter.domain=cluster.local")
    reader.run("for name in eu us ap; do kubectl rollout status statefulset/$name; done")
    places = {name: node["dc"] for name, node in reader.nodes("eu-0").items()}
    assert places == {"eu-0": "eu", "eu-1": "eu", "us-0": "us", "ap-0": "ap"}
