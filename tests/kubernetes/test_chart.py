"""The chart renders valid objects, refuses wrong values, and is the source of kubernetes.yaml."""

import json
import shutil
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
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

pytestmark = pytest.mark.ci

CHART = deploy.FOLDER / "chart"
DATACENTER = {
    "existingSecret": "shared",
    "size": 2,
    "datacenter": {"name": "no", "peers": ["no-0.no-peers.shop.svc.oslo"], "domain": "oslo"},
}
VOLUME = {"name": "rclone", "secret": {"secretName": "rclone"}}
MOUNTS = [{"name": "rclone", "mountPath": "/etc/rclone"}, {"name": "tmp", "mountPath": "/var/tmp"}]
SIDECAR = {"name": "copier", "image": "copier:1"}
MOVED_DATA = {"name": "ringleader", "env": [{"name": "RINGLEADER_DIR", "value": "/tmp/x"}]}
POD_TEMPLATE = {
    "metadata": {"labels": {"team": "orders"}, "annotations": {"backup": "no"}},
    "spec": {
        "priorityClassName": "databases",
        "serviceAccountName": "backups",
        "automountServiceAccountToken": True,
        "securityContext": {
            "runAsUser": 1_000_680_000,
            "runAsGroup": None,
            "fsGroup": {"$patch": "delete"},
        },
        "volumes": [VOLUME, {"name": "tmp", "emptyDir": {"sizeLimit": "1Gi"}}],
        "containers": [
            SIDECAR,
            {
                "name": "ringleader",
                "envFrom": [{"secretRef": {"name": "keys"}}],
                "volumeMounts": MOUNTS,
            },
        ],
    },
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
    "pod": {"podTemplate": POD_TEMPLATE},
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


def size_check(objects: dict[str, dict[str, Any]]) -> dict[str, Any]:
    (job,) = (it for it in objects.values() if it["kind"] == "Job")
    return job


def test_the_generated_files_are_up_to_date(tmp_path: Path) -> None:
    subprocess.run([deploy.FOLDER / "generate", tmp_path], check=True)
    for name in ("kubernetes.yaml", "chart/files/alerts.yml"):
        kept, generated = ((it / name).read_text("utf-8") for it in (deploy.FOLDER, tmp_path))
        assert kept == generated, "Run: deploy/generate"


def test_the_chart_has_the_version_of_the_package() -> None:
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text("utf-8"))
    assert chart["version"] == chart["appVersion"] == __version__


def test_the_manifest_keeps_what_kubernetes_cannot_change(tmp_path: Path) -> None:
    releases.check_out(releases.LAST, tmp_path, "deploy/kubernetes.yaml")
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


def test_a_render_has_no_credentials_and_equals_the_last_one() -> None:
    objects = render({})
    assert "Secret/no" not in objects
    assert render({}) == objects


def installed(size: int, existing: dict[str, Any] | None, folder: Path) -> dict[str, Any]:
    """Return the StatefulSet that Helm makes if Kubernetes has this one already, or none."""
    path = "/apis/apps/v1/namespaces/shop/statefulsets"
    groups = [
        {"name": it, "versions": [{"groupVersion": f"{it}/v1", "version": "v1"}]}
        for it in ("apps", "policy")
    ]
    pages = {
        "/version": {"major": "1", "minor": "34", "gitVersion": "v1.34.0"},
        "/api": {"versions": ["v1"]},
        "/apis": {"groups": groups},
        path: {"apiVersion": "apps/v1", "kind": "StatefulSetList", "items": []},
        f"{path}/no": existing,
    }
    for at, kind in (
        ("/api/v1", "Service"),
        ("/apis/apps/v1", "StatefulSet"),
        ("/apis/policy/v1", "PodDisruptionBudget"),
    ):
        pages[at] = {"resources": [{"name": f"{kind.lower()}s", "kind": kind, "namespaced": True}]}

    class Api(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            page = pages.get(self.path.partition("?")[0])
            self.send_response(200 if page else 404)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(page).encode() if page else b"")

    with ThreadingHTTPServer(("127.0.0.1", 0), Api) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        command = [HELM, "template", "no", CHART, "--namespace", "shop", "--dry-run=server"]
        command += ["--disable-openapi-validation", "--take-ownership"]
        command += ["--kube-apiserver", f"http://127.0.0.1:{server.server_port}"]
        command += ["--set", f"image=ringleader:1,existingSecret=own,size={size}"]
        (config := folder / "config").touch(0o600)
        try:
            text = subprocess.check_output([*command, "--kubeconfig", config], encoding="utf-8")
        finally:
            server.shutdown()
    return deploy.by_name(text)["StatefulSet/no"]


def test_a_large_installation_must_name_its_shards_and_scaling_restarts_no_pod(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(subprocess.CalledProcessError):
        installed(5, None, tmp_path)
    assert "env.RINGLEADER_SHARDS is missing" in capfd.readouterr().err
    first = installed(3, None, tmp_path)
    assert "RINGLEADER_SHARDS" not in str(pod := first["spec"]["template"])
    assert installed(7, first, tmp_path)["spec"]["template"] == pod
    first["metadata"]["annotations"] = {"ringleader/shards": "5"}  # as the last release chose
    variables = installed(7, first, tmp_path)["spec"]["template"]["spec"]["containers"][0]["env"]
    assert {"name": "RINGLEADER_SHARDS", "value": "5"} in variables
    assert "RINGLEADER_SHARDS" not in template({"size": 5}).stdout


def test_a_copy_of_the_chart_renders(tmp_path: Path) -> None:
    shutil.copytree(CHART, tmp_path / "chart", symlinks=True)
    values = "image=ringleader:1,monitoring.enabled=true"
    text = subprocess.check_output([HELM, "template", tmp_path / "chart", "--set", values])
    assert b"RingleaderNodeDown" in text


def test_the_pod_template_is_merged_and_changes_nothing_else() -> None:
    expected = render({})["StatefulSet/no"]
    metadata, spec = (expected["spec"]["template"][it] for it in ("metadata", "spec"))
    metadata["labels"]["team"] = "orders"
    metadata["annotations"] = {"backup": "no"}
    spec |= {"priorityClassName": "databases", "serviceAccountName": "backups"}
    spec["securityContext"]["runAsUser"] = 1_000_680_000
    del spec["securityContext"]["runAsGroup"], spec["securityContext"]["fsGroup"]
    spec["automountServiceAccountToken"] = True
    spec["volumes"][1]["emptyDir"] = {"sizeLimit": "1Gi"}
    spec["volumes"].append(VOLUME)
    (node,) = spec["containers"]
    node["envFrom"] = [{"secretRef": {"name": "keys"}}]
    node["volumeMounts"] += MOUNTS
    spec["containers"].append(SIDECAR)
    assert render(EXAMPLES["pod"])["StatefulSet/no"] == expected


def test_the_size_check_runs_as_the_nodes_do_but_is_none_of_them() -> None:
    objects = render(EXAMPLES["store"] | EXAMPLES["pod"])
    job, nodes = size_check(objects), objects["StatefulSet/no"]["spec"]["template"]
    assert job["metadata"]["annotations"]["helm.sh/hook"] == "pre-rollback,pre-upgrade"
    pod = job["spec"]["template"]
    for field in ("securityContext", "imagePullSecrets", "nodeSelector", "tolerations"):
        assert pod["spec"][field] == nodes["spec"][field]
    assert not pod["spec"].keys() & {"affinity", "initContainers", "volumes"}
    (container,) = pod["spec"]["containers"]
    assert container["args"] == ["no", "5", "no-peers", "26379"]

    label = {"app.kubernetes.io/name": "no-size-check"}
    assert pod["metadata"] == {"labels": label | {"team": "orders"}}
    rule = {"from": [{"podSelector": {"matchLabels": label}}], "ports": [{"port": 26379}]}
    assert rule in objects["NetworkPolicy/no"]["spec"]["ingress"]


def test_a_changed_size_check_has_a_new_name_that_kubernetes_accepts() -> None:
    jobs = (size_check(render({"name": "s" * 52, "size": size})) for size in (3, 4))
    first, second = (it["metadata"] for it in jobs)
    assert first["name"] != second["name"]
    assert max(len(it) for it in (first["name"], *first["labels"].values())) <= 63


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

    ids = {it: {"$patch": "delete"} for it in ("runAsUser", "runAsGroup", "fsGroup")}
    own = {"name": "store", "podTemplate": {"spec": {"securityContext": ids}}}
    (tmp_path / "values.yaml").write_text(json.dumps({"ringleader": own}), "utf-8")
    assert "10001" in text
    assert "10001" not in subprocess.check_output(command, encoding="utf-8")


def test_an_empty_list_of_the_network_policy_admits_nobody() -> None:
    policy = render({"networkPolicy": {"enabled": True, "clients": []}})["NetworkPolicy/no"]["spec"]
    nodes, _size_check = policy["ingress"]
    assert nodes == {"from": [{"podSelector": policy["podSelector"]}]}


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
    own = f'job="{job}", namespace="shop"'
    assert rules["spec"] == yaml.safe_load(packaged.replace('job="ringleader"', own))
    (tmp_path / "rules.yml").write_text(yaml.safe_dump(rules["spec"]), "utf-8")
    subprocess.run(["promtool", "check", "rules", tmp_path / "rules.yml"], check=True)


@pytest.mark.needs("promtool")
def test_a_release_in_another_namespace_neither_silences_nor_raises_an_alert(
    tmp_path: Path,
) -> None:
    (group,) = render({"monitoring": {"enabled": True}})["PrometheusRule/no"]["spec"]["groups"]
    expressions = {it["alert"]: it["expr"] for it in group["rules"]}
    series = {
        'ringleader_backup_interval_seconds{job="no", namespace="shop"}': "86400",
        'ringleader_backup_interval_seconds{job="no", namespace="staging"}': "86400",
        'ringleader_backup_age_seconds{job="no", namespace="staging"}': "60",
        'up{job="no", namespace="shop"}': "0",
        'up{job="no", namespace="staging"}': "0",
    }
    test = {
        "input_series": [{"series": name, "values": it} for name, it in series.items()],
        "promql_expr_test": [
            {
                "expr": f"count by (namespace) ({expressions[alert]})",
                "exp_samples": [{"labels": '{namespace="shop"}', "value": 1}],
            }
            for alert in ("RingleaderBackupMissing", "RingleaderNodeDown")
        ],
    }
    (tmp_path / "test.yml").write_text(json.dumps({"tests": [test]}), "utf-8")
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.yml"], check=True)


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
        ({"podTemplate": {"labels": {"team": "orders"}}}, "labels"),
        ({"podTemplate": {"metadata": {"labels": {"team": 1}}}}, "team"),
        ({"podTemplate": {"metadata": {"labels": {"app.kubernetes.io/name": "x"}}}}, "selects"),
        ({"podTemplate": {"spec": {"containers": {"name": "ringleader"}}}}, "containers"),
        ({"podTemplate": {"spec": {"volumes": [{"name": "tmp", "$patch": "delete"}]}}}, "whole"),
        ({"podTemplate": {"spec": {"containers": [MOVED_DATA]}}}, "Remove RINGLEADER_DIR"),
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
