"""Follows deploy/README.md in the lab, with its commands and values as the page prints them."""

import json
import secrets
import shlex
from pathlib import Path
from typing import Any

import yaml
from cluster.machines import RINGLEADER, install
from kubernetes.lab import Lab
from support import deploy

#: It stands for `docker run --rm ringleader ...`.
_DOCKER = f"shift 3; {RINGLEADER}"


class Reader:
    """A user with a namespace of their own, in which pods must meet the standard `restricted`.

    Attributes:
        folder: where the commands run. It has `deploy/`, like the root of a clone.
        values: the content of the user's values.yaml.
    """

    def __init__(self, lab: Lab) -> None:
        self.lab, self.namespace = lab, f"shop-{secrets.token_hex(3)}"
        self.folder: Path = lab.folder / self.namespace
        self.values: dict[str, Any] = {}
        self.folder.mkdir()
        (self.folder / "deploy").symlink_to(deploy.FOLDER)
        install(self.folder / "stand-ins", {"docker": _DOCKER})
        lab.write_kubeconfig(self.folder / "kubeconfig", self.namespace)
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        metadata = {"name": self.namespace, "labels": labels}
        lab.create({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
        lab.add_volumes(10)
        self.add_values("image: ")

    def run(self, commands: str, given: str = "") -> str:
        (self.folder / "values.yaml").write_text(yaml.safe_dump(self.values), "utf-8")
        enter = f"cd {shlex.quote(str(self.folder))}"
        variables = "export KUBECONFIG=$PWD/kubeconfig PATH=$PWD/stand-ins:$PATH"
        return self.lab.run(f"{enter}; {variables}\n{commands}", given=given)

    def follow(self, words: str, machine: str = "") -> str:
        """Run the guide's first block of commands that has these words."""
        return self.run(deploy.block(words).replace("MACHINE", machine))

    def add_values(self, words: str) -> None:
        """Add the guide's first block of values that has these words."""
        self.values |= yaml.safe_load(deploy.block(words).replace("shop", self.namespace))

    def install(self, **values: object) -> str:
        self.values |= values
        return self.follow("helm install ringleader")

    def check_health(self) -> None:
        self.follow("status --wait 60")

    def change(self, **values: object) -> None:
        """Take the steps of "Change a value"."""
        self.check_health()
        self.values |= values
        self.follow("helm upgrade ringleader")

    def get(self, what: str, path: str) -> str:
        """Return a field of an object, such as ".spec.nodeName" of "pod/ringleader-0"."""
        return self.run(f"kubectl get {what} -o jsonpath='{{{path}}}'")

    def machine_of(self, pod: str) -> str:
        return self.get(f"pod/{pod}", ".spec.nodeName")

    def nodes(self, pod: str = "ringleader-0") -> dict[str, dict[str, Any]]:
        """Return the status of each node, once the cluster is healthy."""
        self.run(f"kubectl exec {pod} -- ringleader status --wait 300")
        self.run(f"kubectl exec {pod} -- ringleader cluster status --json > status.json")
        status = json.loads((self.folder / "status.json").read_text("utf-8"))
        return {it["name"]: it for it in status["nodes"]}

    def __enter__(self) -> Reader:
        return self

    def __exit__(self, *error: object) -> None:
        """Print what would explain a failure, and delete the namespace."""
        self.run("kubectl get pods,pvc -o wide; kubectl get events | tail -n 40")
        logs = "kubectl logs -l app.kubernetes.io/name --all-containers --prefix --tail 40"
        self.run(f"{logs} --ignore-errors --request-timeout 10s || true")
        self.run(f"kubectl delete namespace {self.namespace} --wait=false")
