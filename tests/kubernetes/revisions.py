"""What operators do to an installed release, while clients check writes and locks.

These scenarios mostly wait, so test_guide.py runs them at the same time in its lab.
"""

import base64
import shlex

import pytest
from cluster import releases
from kubernetes import images
from kubernetes.clients import clients_of
from kubernetes.reader import Reader
from support import deploy

from ringleader import __version__

LOG_IN = """
import socket, sys

with socket.create_connection(("localhost", 6379)) as node:
    node.sendall(f"AUTH {sys.stdin.read()}\\r\\n".encode())
    print(node.recv(100).decode())
"""


def credentials(reader: Reader) -> dict[str, str]:
    keys = {it: reader.get("secret/ringleader", f".data.{it}") for it in ("secret", "password")}
    return {key: base64.b64decode(value).decode() for key, value in keys.items()}


def accepts(reader: Reader, pod: str, password: str) -> bool:
    answer = reader.run(f"kubectl exec -i {pod} -- python3 -c {shlex.quote(LOG_IN)}", password)
    return answer.startswith("+OK")


def two_renders(reader: Reader) -> None:
    """The pods also have the guide's additions, and ids as OpenShift assigns them."""
    apply = deploy.block("helm template").replace("NAMESPACE", reader.namespace)
    reader.run("kubectl create priorityclass databases --value 1000")
    reader.run("kubectl create secret generic rclone --from-literal rclone.conf=keys")
    reader.follow("kubectl create secret generic ringleader ")
    before = credentials(reader)
    reader.add_values("priorityClassName")
    pod = reader.values["podTemplate"]
    pod["spec"]["securityContext"]["runAsGroup"] = 0
    reader.values["trial"] = True
    reader.run(apply)

    with clients_of(reader) as clients:
        reader.add_values("rclone")
        pod["spec"] |= reader.values["podTemplate"]["spec"]
        reader.values |= {"podTemplate": pod, "env": {}}
        reader.check_health()
        reader.run(apply)
    assert clients.disturbances() == []
    assert credentials(reader) == before
    assert reader.run("kubectl exec ringleader-0 -- cat /etc/rclone/rclone.conf") == "keys"
    assert reader.run("kubectl exec ringleader-0 -- id -u") == "20000\n"
    assert "other users can read it" not in reader.run("kubectl logs ringleader-0")


def a_new_password_and_a_rollback(reader: Reader) -> None:
    reader.install(trial=True)
    old = credentials(reader)
    reader.change(networkPolicy={"enabled": True})  # a second revision that restarts no pod
    with clients_of(reader) as earlier:
        reader.follow("kubectl patch secret")
    new = credentials(reader)
    assert new["secret"] == old["secret"]

    with clients_of(reader, earlier.keys()) as later:
        reader.follow("kill -HUP")
        reader.check_health()
        reader.follow("helm rollback")
        assert reader.run("kubectl get networkpolicy -o name") == ""
        reader.run("kubectl delete pod ringleader-2; kubectl rollout status statefulset/ringleader")
    assert earlier.disturbances() + later.disturbances() == []
    assert credentials(reader) == new
    for pod in reader.nodes():
        assert accepts(reader, pod, new["password"])
        assert not accepts(reader, pod, old["password"])


def a_rollback_across_a_change_of_size(reader: Reader) -> None:
    refusal = "would stop these members of the cluster: ringleader-3, ringleader-4"
    reader.install(trial=True)
    with clients_of(reader) as clients:
        reader.change(size=5)
        reader.follow("cluster status --watch")
        with pytest.raises(AssertionError, match=refusal):
            reader.follow("helm rollback")
        assert refusal in reader.follow("ringleader-size-check")
        reader.follow("helm history")
        with pytest.raises(AssertionError, match=refusal):
            reader.run("helm upgrade ringleader deploy/chart -f values.yaml --set size=3")
        assert reader.get("statefulset/ringleader", ".status.readyReplicas") == "5"
        assert clients.disturbances() == []

        # This is what a rollback to a revision without the hook does.
        reader.run("helm rollback ringleader 1 --no-hooks")
        reader.run("kubectl wait --for=delete pod/ringleader-3 pod/ringleader-4 --timeout=2m")
        reader.run("! kubectl exec ringleader-0 -- ringleader status --check")
        reader.follow("values.yaml\nkubectl exec ringleader-0 -- ringleader status --wait 600")
        assert len(reader.nodes()) == 5


def an_upgrade_from_the_last_chart(reader: Reader) -> None:
    releases.check_out(releases.LAST, reader.folder / "released", "deploy/chart", "python")
    version, image = images.released_version(), reader.values["image"]
    reader.values |= {"trial": True, "image": f"{images.NAME}:{version}"}
    reader.run(deploy.block("helm install ringleader").replace("deploy/", "released/deploy/"))
    assert {it["version"] for it in reader.nodes().values()} == {version}
    before = credentials(reader)
    with clients_of(reader) as clients:
        reader.change(image=image)
        reader.follow("cluster upgrade --finish")
    assert clients.disturbances() == []
    assert {it["version"] for it in reader.nodes().values()} == {__version__}
    reader.run("helm uninstall ringleader")
    assert credentials(reader) == before


SCENARIOS = (
    two_renders,
    a_new_password_and_a_rollback,
    a_rollback_across_a_change_of_size,
    an_upgrade_from_the_last_chart,
)
