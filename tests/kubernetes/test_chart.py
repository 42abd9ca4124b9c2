"""The chart renders valid objects, refuses wrong values, and is the source of kubernetes.yaml."""

from __future__ import annotations

import base64
import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml
from cluster import releases
from support import deploy
from support.needs import HELM, needs_helm

from ringleader import __version__
from ringleader.runtime.config import environment
from ringleader.runtime.config.cluster_secret import split_secrets

pytestmark = pytest.mark.ci

CHART = deploy.FOLDER / "chart"
DATACENTER = {
    "existingSecret": "shared",
    "size": 2,
    "datacenter": {"name": "no", "peers": ["no-0.no-peers.shop.svc.oslo"], "domain": "oslo"},
}
#: Together, these use every value.
EXAMPLES: dict[str, dict[str, Any]] = {
    "trial": {"trial": True, "memory": "0.5Gi", "env": {"RINGLEADER_LOG_LEVEL": "debug"}},
    "store": {
        "size": 5,
        "cpu": 0.5,
        "memory": "8Gi",
        "imagePullSecrets": [{"name": "registry"}],
        "nodeSelector": {"disk": "fast"},
        "tolerations": [{"key": "dedicated", "operator": "Exists"}],
        "data": {"size": "1Ti", "storageClass": "fast"},
        "backups": {"size": "50Gi", "storageClass": "slow"},
        "restore": True,
        "tls": {"secretName": "certificate", "allowPlain": True},
        "networkPolicy": {"enabled": True, "monitoring": [{"namespaceSelector": {}}]},
    },
    "class": {"class": "counter:Counter", "args": ["serve", "--upgrade"]},
    "datacenter": DATACENTER,
}


@pytest.fixture(autouse=True)
def _helm() -> None:
    needs_helm()


def template(values: dict[str, Any]) -> subprocess.CompletedProcess[str]:
    """Render a release whose name YAML would take for `false` if the chart did not quote it."""
    command = [HELM, "template", "no", CHART, "--namespace", "shop", "--values", "-"]
    given = json.dumps({"image": "ringleader:1"} | values)
    return subprocess.run(command, input=given, capture_output=True, encoding="utf-8")


def render(values: dict[str, Any]) -> dict[str, dict[str, Any]]:
    done = template(values)
    assert done.returncode == 0, done.stderr
    return deploy.by_name(done.stdout)


def test_the_manifest_is_generated_from_the_chart() -> None:
    generated = subprocess.check_output([deploy.FOLDER / "generate"], encoding="utf-8")
    kept = (deploy.FOLDER / "kubernetes.yaml").read_text("utf-8")
    assert kept == generated, "Run: deploy/generate > deploy/kubernetes.yaml"


def test_the_chart_has_the_version_of_the_package() -> None:
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text("utf-8"))
    assert chart["version"] == chart["appVersion"] == __version__


def test_the_manifest_keeps_what_kubernetes_cannot_change(tmp_path: Path) -> None:
    releases.check_out(releases.NINTH, tmp_path, "deploy/kubernetes.yaml")
    old = deploy.by_name((tmp_path / "deploy/kubernetes.yaml").read_text("utf-8"))
    new = deploy.manifests()
    for manifests in (old, new):
        del manifests["StatefulSet/ringleader"]["spec"]["template"]
    assert new == old


@pytest.mark.parametrize("example", EXAMPLES)
def test_kubernetes_knows_all_fields_and_a_node_all_variables(example: str) -> None:
    objects = render(EXAMPLES[example])
    for manifest in objects.values():
        for version in (deploy.OLDEST, deploy.NEWEST):
            assert kubernetes_validate.validate(manifest, version, strict=True) == version

    pod = objects["StatefulSet/no"]["spec"]["template"]["spec"]
    variables = {
        it["name"]: it.get("value", "").replace("$(NAMESPACE)", "shop").replace("$(POD)", "no-0")
        for it in pod["containers"][0]["env"]
    }
    del variables["RINGLEADER_SECRET_FILE"]
    assert environment.read(variables, name="no-0").warnings == ()


def test_each_installation_gets_a_secret_and_a_password_of_its_own() -> None:
    first, second = (render({})["Secret/no"]["data"] for _ in range(2))
    assert first["secret"] != second["secret"]
    assert first["password"] != second["password"]
    assert len(split_secrets(base64.b64decode(first["secret"]).decode())) == 1
    assert "Secret/no" not in render({"existingSecret": "own"})


def test_a_subchart_needs_a_name_and_keeps_to_it(tmp_path: Path) -> None:
    shutil.copytree(CHART, tmp_path / "charts/ringleader")
    dependency = {"name": "ringleader", "version": __version__, "condition": "ringleader.enabled"}
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(json.dumps(parent), "utf-8")
    values = "ringleader.enabled=true,ringleader.image=ringleader:1"
    command = [HELM, "template", "parent", tmp_path, "--set", values]
    assert (
        "Set `name` in a subchart" in subprocess.run(command, capture_output=True).stderr.decode()
    )

    text = subprocess.check_output([*command, "--set", "ringleader.name=store"], encoding="utf-8")
    assert "StatefulSet/store" in deploy.by_name(text)
    assert "parent" not in text


def test_an_empty_list_of_the_network_policy_admits_nobody() -> None:
    policy = render({"networkPolicy": {"enabled": True, "clients": []}})["NetworkPolicy/no"]["spec"]
    assert policy["ingress"] == [{"from": [{"podSelector": policy["podSelector"]}]}]


@pytest.mark.needs("promtool")
def test_the_alerts_watch_the_job_of_the_service_monitor(tmp_path: Path) -> None:
    objects = render({"monitoring": {"enabled": True, "labels": {"release": "prometheus"}}})
    monitor, rules = objects["ServiceMonitor/no"], objects["PrometheusRule/no"]
    assert monitor["metadata"]["labels"]["release"] == "prometheus"
    assert rules["metadata"]["labels"] == monitor["metadata"]["labels"]
    service = objects["Service/no-peers"]
    assert service["metadata"]["labels"] == monitor["spec"]["selector"]["matchLabels"]
    (endpoint,) = monitor["spec"]["endpoints"]
    assert endpoint["port"] in [it["name"] for it in service["spec"]["ports"]]

    job = service["metadata"]["labels"][monitor["spec"]["jobLabel"]]
    packaged = (deploy.PACKAGED / "alerts.yml").read_text("utf-8")
    assert rules["spec"] == yaml.safe_load(packaged.replace('job="ringleader"', f'job="{job}"'))
    (tmp_path / "rules.yml").write_text(yaml.safe_dump(rules["spec"]), "utf-8")
    subprocess.run(["promtool", "check", "rules", tmp_path / "rules.yml"], check=True)


@pytest.mark.parametrize(
    ("values", "words"),
    [
        ({"image": ""}, "Set `image`"),
        ({"replicas": 5}, "replicas"),
        ({"name": "my.store"}, "Set `name` to"),
        ({"name": "s" * 53}, "Set `name` to"),
        ({"enabled": False}, "only as the `condition`"),
        ({"tls": None}, "missing property 'tls'"),
        ({"tls": {"secret": "certificate"}}, "secret"),
        ({"size": "five"}, "size"),
        ({"size": 1}, "at least 3"),
        ({"memory": "512m"}, "memory"),
        ({"class": "counter.py"}, "class"),
        ({"tls": {"allowPlain": True}}, "needs `tls.secretName`"),
        ({"backups": {"storageClass": "slow"}}, "needs `backups.size`"),
        ({"class": "a:B", "tls": {"secretName": "certificate"}}, "Remove `tls`"),
        ({"class": "a:B", "backups": {"size": "1Gi"}}, "Remove `backups`"),
        ({"env": {"RINGLEADER_PEERS": "other"}}, "Remove RINGLEADER_PEERS"),
        ({"datacenter": {"name": "eu"}}, "Set `datacenter.peers`"),
        ({"datacenter": {"peers": ["eu-0"]}}, "Set `datacenter.name`"),
        (DATACENTER | {"existingSecret": ""}, "Set `existingSecret`"),
        (DATACENTER | {"networkPolicy": {"enabled": True}}, "Set `networkPolicy.peers`"),
    ],
)
def test_wrong_values_are_refused(values: dict[str, Any], words: str) -> None:
    done = template(values)
    assert done.returncode == 1
    assert words in done.stderr
