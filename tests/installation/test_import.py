"""`import ringleader` loads nothing before it is needed, and hides no name and no error."""

import dataclasses
import subprocess
import sys
import typing
from pathlib import Path
from types import ModuleType

import pytest

import ringleader
from ringleader import Node, kernels

MAPPED = Path(__file__).parents[1] / "vectors" / "mapped-1.bin"
#: Code that must run on the compiled kernels without loading NumPy.
WITHOUT_NUMPY = [
    "import ringleader.placement, ringleader.errors, ringleader.limits",
    "from ringleader.cli.app import app; app.make_context('ringleader', ['up']).get_help()",
    "from ringleader import Node; Node('a', weight=2)",
    """
import importlib, pkgutil, ringleader
for adapter in pkgutil.iter_modules(ringleader.compat.__path__):
    importlib.import_module(f"ringleader.compat.{adapter.name}")
""",
    """
from ringleader import HashRing
ring = HashRing({f"node-{number}": 1 + number % 2 for number in range(30)})
ring["key"], ring.get_node(7), ring.get_nodes("key", 20), ring.snapshot()["key"], repr(ring)
ring.add_node("a"), ring.set_weight("a", 2), ring.update_node("a", zone="z"), ring.remove_node("a")
ring.get_nodes("key", 40, exclude={"node-1"}, allow_fewer=True)
ring.get_node("key", exclude=ringleader.Exclusion(["node-2"]))
assert ring.copy() == ring
""",
    "from ringleader import hashing; hashing.xxh3_64('key')",
    "from ringleader import kernels; kernels.simd()",
    "from ringleader import Snapshot, capi, get_include; capi._capsule(); get_include()",
    f"from ringleader import open_mapped; open_mapped({str(MAPPED)!r}).get_nodes('key', 2)",
    "from ringleader.compat.pymemcache import Hasher; Hasher(['a']).get_node('k')",
    "from ringleader.compat.kafka import partitioner; partitioner(b'k', [0], [0])",
]
needs_kernels = pytest.mark.skipif(kernels.PURE, reason="the compiled kernels are not in use")


def output_of(*lines: str) -> str:
    """What a new interpreter prints, errors included, when it runs these lines."""
    command = [sys.executable, "-c", "\n".join(["import sys", *lines])]
    done = subprocess.run(command, capture_output=True, encoding="utf-8", check=False)
    return (done.stdout + done.stderr).strip()


def test_the_import_loads_seven_modules_and_nothing_slow() -> None:
    said = output_of("old = {*sys.modules}", "import ringleader", "print(*{*sys.modules} - old)")
    loaded = set(said.split())
    ours = {name for name in loaded if name.partition(".")[0] not in sys.stdlib_module_names}
    parts = ("", "._internal", "._internal.lazy", ".errors", ".kernels")
    parts += ("._internal.after_fork", "._internal.mutex")
    ours.discard("ringleader._internal.outdated")  # only a clone loads it
    assert ours == {f"ringleader{part}" for part in parts}
    assert not loaded & {"typing", "pathlib", "re", "dataclasses", "inspect", "threading"}


@needs_kernels
def test_numpy_is_not_loaded_before_it_is_needed() -> None:
    checked = [f"{step}\nassert 'numpy' not in sys.modules, {step!r}" for step in WITHOUT_NUMPY]
    assert output_of(*checked, "print('done')") == "done"


@needs_kernels
def test_a_ring_loads_nothing_slow_before_its_first_array() -> None:
    said = output_of(
        "old = {*sys.modules}",
        "from ringleader import HashRing",
        "ring = HashRing({'a': 1, 'b': 2.5}); ring['key']",
        "slow = {'typing', 're', 'dataclasses', 'inspect', 'threading', 'decimal', 'numpy'}",
        "slow |= {'functools', 'ringleader.limits.store'}",
        "print(slow & {*sys.modules} - old, ring.lookup(['key']).dtype)",
    )
    assert said == "set() uint32"


def test_a_node_is_a_dataclass_all_the_same() -> None:
    @dataclasses.dataclass(frozen=True)
    class Server(Node):
        port: int = 80

    node = Node("a", 2, tags={"x": "y"})
    assert dataclasses.astuple(node) == ("a", 2.0, "", "", "", {"x": "y"})
    assert dataclasses.replace(node, zone="z") == Node("a", 2, zone="z", tags={"x": "y"}) != node
    assert repr(node) == "Node(name='a', weight=2.0, dc='', zone='', address='', tags={'x': 'y'})"
    assert hash(node) == hash(Node("a", 2))
    assert Server("a", port=81).with_weight(3) == Server("a", 3.0, port=81) != Node("a", 3)
    with pytest.raises(dataclasses.FrozenInstanceError):
        node.weight = 3  # type: ignore[misc]
    with pytest.raises(dataclasses.FrozenInstanceError):
        del node.weight


@pytest.mark.ci
def test_modules_and_names_are_attributes() -> None:
    names = [
        *("errors.KeyTypeError", "limits.POINTS_MAX", "kernels.ring", "keys.key_bytes"),
        *("hashing.xxh3_64", "containers", "forks", "placement.saved", "placement.ring.HashRing"),
        *(f"placement.{name}" for name in ringleader.placement.__all__),
        *ringleader.__all__,
    ]
    uses = [f"ringleader.{name}" for name in names]
    assert output_of("import ringleader", *uses, "print('done')") == "done"
    assert set(ringleader.__all__) <= set(dir(ringleader))


@pytest.mark.parametrize("name", ["Hashring", "__wrapped__", "placement.ring", ""])
def test_an_unknown_name_is_an_attribute_error(name: str) -> None:
    with pytest.raises(AttributeError, match="module 'ringleader' has no attribute"):
        getattr(ringleader, name)


@pytest.mark.ci
def test_a_module_whose_extra_is_missing_is_no_attribute() -> None:
    start = ("sys.modules['polars'] = None", "import ringleader")
    assert output_of(*start, "print(hasattr(ringleader, 'polars'))") == "False"
    for use, error in (("ringleader.polars", "Attr"), ("from ringleader import polars", "Missing")):
        last = output_of(*start, use).splitlines()[-1]
        assert error in last
        assert last.endswith('pip install "ringleader[polars]"')


@needs_kernels
def test_a_broken_build_says_what_to_do() -> None:
    said = output_of(
        "sys.modules['ringleader._native.ring'] = None", "from ringleader import HashRing"
    )
    assert "BuildError: ringleader's compiled kernels cannot be imported" in said
    assert "pip install --force-reinstall ringleader" in said


@needs_kernels
@pytest.mark.parametrize(
    ("cause", "advice"),
    [
        ("ImportError('Interpreter change detected - this module can only', path='x')", "mod_wsgi"),
        ("ImportError('module x does not support loading in subinterpreters')", "mod_wsgi"),
        ("ImportError('failed to map segment from shared object', path='x')", "noexec"),
        ("setattr(sys, 'frozen', True) or ModuleNotFoundError(name=name)", "froze"),
        ("setattr(kernels, '__file__', 'a.zip/b/c') or ModuleNotFoundError(name=name)", "zip"),
    ],
)
def test_a_kernel_that_cannot_be_loaded_names_the_cause(cause: str, advice: str) -> None:
    said = output_of(
        "from ringleader import kernels",
        f"def refuse(name): raise {cause}",
        "kernels.import_module = refuse",
        "kernels.ring",
    ).splitlines()[-1]
    assert advice in said
    assert "reinstall" not in said


@needs_kernels
def test_without_numpy_each_error_names_it() -> None:
    said = output_of(
        "class NoNumpy:",
        "    def find_spec(name, *rest):",
        "        if name == 'numpy': raise ModuleNotFoundError('No module named numpy', name=name)",
        "sys.meta_path.insert(0, NoNumpy)",
        "from ringleader import HashRing, Replicas, placement",
        "ring = HashRing(['a'])",
        "for use in (lambda: ring.lookup(['k']), lambda: ring.get_nodes('k', Replicas(1)),",
        "            lambda: placement.Maglev, lambda: sys.modules['ringleader'].kernels.bounded):",
        "    try: use()",
        "    except Exception as error: print(error)",
    ).splitlines()
    assert ["numpy" in line and "reinstall" not in line for line in said] == [True] * 4


@pytest.mark.parametrize("module", [ringleader, ringleader.placement, ringleader.hashing])
def test_public_annotations_can_be_evaluated(module: ModuleType) -> None:
    """Validators, and libraries that build objects from settings, evaluate them."""
    for exported in filter(callable, (getattr(module, name) for name in module.__all__)):
        typing.get_type_hints(exported)
        for name in dir(exported) if isinstance(exported, type) else ():
            member = getattr(exported, name, None)
            function = getattr(member, "fget", member)
            if (name == "__init__" or not name.startswith("_")) and callable(function):
                typing.get_type_hints(function)


def test_annotations_evaluate_to_the_real_types() -> None:
    assert typing.get_type_hints(ringleader.HashRing.lookup)["keys"] == ringleader.keys.KeyColumn
    hints = typing.get_type_hints(ringleader.HashRing.__init__)
    assert hints["replicas"] == ringleader.Replicas | None


def test_all_limits_are_there_although_only_those_of_placement_are_loaded() -> None:
    said = output_of(
        "from ringleader import limits",
        "print('SHARDS_MAX' in dir(limits), hasattr(limits, 'UNKNOWN_MAX'))",
        "from ringleader.limits import *",
        "print(SHARDS_MAX == limits.SHARDS_MAX, POINTS_MAX == limits.POINTS_MAX, CLIENTS_MAX > 0)",
    )
    assert said.split() == ["True", "False", "True", "True", "True"]
