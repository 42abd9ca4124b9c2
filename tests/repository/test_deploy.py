"""The files of deploy/ fit their schemas and each other. cluster/test_containers.py runs them."""

import json
import re
from importlib import resources
from typing import Any

import jsonschema
import kubernetes_validate
import pytest
from support import deploy
from support.deploy import NEWEST, OLDEST

from ringleader.runtime.monitor.state import LAGGING_S

SET = "StatefulSet/ringleader"


def pod(stateful_set: dict[str, Any]) -> dict[str, Any]:
    return stateful_set["spec"]["template"]["spec"]


def check_compose(content: dict[str, Any]) -> None:
    schema = resources.files("check_jsonschema") / "builtin_schemas/vendor/compose-spec.json"
    decoded = json.loads(schema.read_text(encoding="utf-8"))
    jsonschema.validators.validator_for(decoded)(decoded).validate(content)


@pytest.mark.soak
@pytest.mark.daily("1.37")
@pytest.mark.parametrize("version", [OLDEST, NEWEST])
def test_the_manifests_fit_the_schemas_of_kubernetes(version: str) -> None:
    for manifest in deploy.manifests().values():
        assert kubernetes_validate.validate(manifest, version, strict=True) == version


def test_a_misspelt_field_of_a_manifest_fails() -> None:
    manifest = deploy.manifests()[SET]
    probe = pod(manifest)["containers"][0]["readinessProbe"]
    probe["sucessThreshold"] = probe.pop("successThreshold")
    with pytest.raises(jsonschema.ValidationError) as caught:
        kubernetes_validate.validate(manifest, NEWEST, strict=True)
    assert "sucessThreshold" in caught.value.message


@pytest.mark.ci
def test_compose_fits_its_schema_and_a_misspelt_field_fails() -> None:
    content = deploy.compose()
    check_compose(content)
    node = content["services"]["node-2"]
    node["stop_grace_periode"] = node.pop("stop_grace_period")
    with pytest.raises(jsonschema.ValidationError, match="stop_grace_periode"):
        check_compose(content)


def test_the_manifests_refer_to_each_other() -> None:
    manifests = deploy.manifests()
    labels = manifests[SET]["spec"]["template"]["metadata"]["labels"]
    spec = pod(manifests[SET])
    ports = {it["name"]: it["containerPort"] for it in spec["containers"][0]["ports"]}
    selecting = [it["spec"]["selector"] for it in manifests.values()]
    selecting += [it["labelSelector"] for it in spec["topologySpreadConstraints"]]
    assert all(it.get("matchLabels", it) == labels for it in selecting)
    for name in ("Service/ringleader", "Service/ringleader-peers"):
        assert all(ports[it["targetPort"]] == it["port"] for it in manifests[name]["spec"]["ports"])
    user = spec["securityContext"]
    assert deploy.image().user == f"{user['runAsUser']}:{user['runAsGroup']}" != "0:0"


def test_no_two_pods_share_a_machine() -> None:
    template = deploy.manifests()[SET]["spec"]["template"]
    rules = template["spec"]["affinity"]["podAntiAffinity"]
    (rule,) = rules["requiredDuringSchedulingIgnoredDuringExecution"]
    assert rule["topologyKey"] == "kubernetes.io/hostname"
    assert rule["labelSelector"] == {"matchLabels": template["metadata"]["labels"]}


def test_a_pod_is_not_ready_before_its_lag_would_show() -> None:
    probe = pod(deploy.manifests()[SET])["containers"][0]["readinessProbe"]
    assert (probe["successThreshold"] - 1) * probe["periodSeconds"] > LAGGING_S


def test_compose_publishes_the_addresses_that_clients_are_given() -> None:
    for service in deploy.compose()["services"].values():
        given = service["environment"]
        for port in (given[f"RINGLEADER_{kind}_PORT"] for kind in ("CLIENT", "SECOND", "LOCKS")):
            assert f"{given['RINGLEADER_ADVERTISED_CLIENT_HOST']}:{port}:{port}" in service["ports"]


def test_no_secret_has_a_default() -> None:
    assert not [name for name in deploy.manifests() if name.startswith("Secret/")]
    for service in deploy.compose()["services"].values():
        for name in ("RINGLEADER_SECRET", "RINGLEADER_PASSWORD"):
            assert re.fullmatch(rf"\$\{{{name}:\?[^}}]+\}}", service["environment"][name])
