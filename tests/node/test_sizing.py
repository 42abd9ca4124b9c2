"""A node fits the limits that are not set to the memory of its cgroup."""

import tomllib
from dataclasses import asdict
from typing import Any

import pytest
from support.cluster_file import to_toml

from ringleader.node.sizing import fit
from ringleader.runtime.config.cluster import ClusterConfig, Limits
from ringleader.runtime.config.parse import parse_config

MIB = 2**20


def config(more: dict[str, Any] | None = None, **limits: int) -> ClusterConfig:
    nodes = [{"name": "a", "host": "127.0.0.1"}]
    given = {"name": "t", "shards": 12, "replicas": 1, "nodes": nodes, "limits": limits}
    return parse_config(given | (more or {}))


def test_nothing_changes_without_a_limit() -> None:
    found = fit(config(), None)
    assert (found.config.limits, found.chosen, found.warnings) == (Limits(), {}, ())


@pytest.mark.parametrize("more", [{}, {"locks": {}}])
@pytest.mark.parametrize("mib", [256, 300, 512, 1024, 4096, 2**16])
def test_the_chosen_limits_are_valid_and_fit(mib: int, more: dict[str, Any]) -> None:
    found = fit(config(more), mib * MIB)
    limits = found.config.limits
    assert config(**asdict(limits)).limits == limits
    buffers = limits.clients_bytes_max * (1 + len(more)) + limits.peer_queue_bytes_max
    assert mib * MIB / 2 < 2.5 * limits.memory_bytes_max + buffers < (mib - 90) * MIB
    assert not found.warnings


@pytest.mark.parametrize(
    "given",
    [
        {"memory_bytes_max": 5 * MIB},
        {"value_bytes_max": 16 * MIB},
        {"command_bytes_max": 20 * MIB},
        {"clients_bytes_max": 128 * MIB},
    ],
)
def test_a_setting_is_kept_and_the_others_adapt(given: dict[str, int]) -> None:
    found = fit(config(**given), 340 * MIB)
    limits = asdict(found.config.limits)
    assert given.items() <= limits.items()
    assert config(**limits).limits == found.config.limits
    assert not found.warnings


@pytest.mark.parametrize(
    ("name", "value"),
    [("memory_bytes_max", 0), ("memory_bytes_max", 400 * MIB), ("clients_bytes_max", 2**30)],
)
def test_a_setting_that_cannot_fit_gets_a_warning(name: str, value: int) -> None:
    saved = parse_config(tomllib.loads(to_toml(config(**{name: value}))))
    found = fit(saved, 512 * MIB)
    assert getattr(found.config.limits, name) == value
    assert [name in warning for warning in found.warnings] == [True]


def test_a_tiny_cgroup_gets_a_warning_and_still_a_limit() -> None:
    found = fit(config(), 64 * MIB)
    assert found.warnings
    assert found.config.limits.memory_bytes_max > 0
