"""A user's extensions build against `get_include()`, and get the answers of Python.

.ci/wheel runs these tests against the installed wheel.
"""

import importlib.util
import re
import subprocess
import sys
import sysconfig
import weakref
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.locators import LOCATORS, NAMES, SIGNED, TEXTS, UNSIGNED
from support.needs import needs
from support.user_code import run_python, save_files

import ringleader
from ringleader import HashRing, Node, errors, kernels, live, placement

pytestmark = pytest.mark.skipif(kernels.PURE, reason="the C API needs the compiled kernels")

SOURCE = Path(__file__).with_name("user.c")
HEADER = Path(ringleader.get_include(), "ringleader.h")
FLAGS = ["-Wall", "-Wextra", "-Werror", "-Wno-unused-parameter"]
FLAGS += ["-isystem", sysconfig.get_path("include")]


def build(folder: Path, include: Path) -> Path:
    needs("cc")
    built = folder / "user.so"
    command = ["cc", "-std=c99", *FLAGS, f"-I{include}", "-shared", "-fPIC", "-pthread"]
    if sys.platform == "darwin":
        command += ["-undefined", "dynamic_lookup"]
    subprocess.run([*command, SOURCE, "-o", built], check=True)
    return built


def load(built: Path) -> Any:
    spec = importlib.util.spec_from_file_location("user", built)
    assert spec is not None
    return importlib.util.module_from_spec(spec)


@pytest.fixture(scope="module")
def user(tmp_path_factory: pytest.TempPathFactory) -> Any:
    return load(build(tmp_path_factory.mktemp("user"), HEADER.parent))


@pytest.mark.parametrize("kind", LOCATORS)
def test_c_gets_the_answers_of_python(user: Any, kind: str) -> None:
    locator = LOCATORS[kind]()
    snapshot, names = user.acquire(locator), locator.names
    assert user.nodes(snapshot) == (len(names), names)
    more = range(600)  # more than one block
    texts = [text.encode() for text in (*map(str, more), *TEXTS)]
    for letter, keys in (
        ("u", [*more, *UNSIGNED, 2**64 - 1]),
        ("i", [*more, *SIGNED, -1]),
        ("b", texts),
    ):
        single, together, replicas = user.look_up(snapshot, letter, keys, 3)
        assert single == together == locator.lookup(keys).tolist()
        assert [names[at] for at in replicas] == locator.get_nodes(keys[-1], 3)
    user.release(snapshot)


@pytest.mark.parametrize("make", [HashRing, placement.Rendezvous])
def test_replicas_end_with_the_nodes_that_own_keys(user: Any, make: Any) -> None:
    locator = make({"idle": 0} | dict.fromkeys(NAMES, 1))
    snapshot = user.acquire(locator)
    assert user.look_up(snapshot, "i", [5], 0)[2] == []
    assert user.look_up(snapshot, "i", [5], 99)[2] == locator.lookup_replicas([5], 20)[0].tolist()
    user.release(snapshot)


def test_a_snapshot_outlives_changes_and_its_ring(user: Any) -> None:
    ring, keys = HashRing(NAMES), list(range(2_000))
    snapshot, expected = user.acquire(ring), ring.lookup(keys).tolist()
    for step in range(6):
        ring.remove_node(NAMES[step])
        ring.add_node(f"new-{step}")
    del ring
    assert user.look_up(snapshot, "u", keys, 1)[0] == expected
    assert user.nodes(snapshot)[1] == tuple(NAMES)
    user.release(snapshot)


def test_the_last_release_frees_the_snapshot_from_any_thread(user: Any) -> None:
    taken = HashRing(NAMES).snapshot()
    snapshot, alive = user.acquire(taken), weakref.ref(taken)
    del taken
    user.retain(snapshot)
    user.release(snapshot)
    assert alive() is not None
    user.release(snapshot)
    assert alive() is None
    user.release(0)  # NULL


def test_a_release_after_the_interpreter_has_ended_does_no_harm(user: Any) -> None:
    code = "import ringleader, user; user.release_at_exit(user.acquire(ringleader.HashRing(['a'])))"
    done = run_python(Path(user.__file__).parent, "-c", code)
    assert (done.returncode, done.stderr) == (0, "")


def test_acquire_refuses_what_has_no_snapshot(user: Any) -> None:
    for other in (None, "ring", HashRing, placement.BoundedLoads(HashRing(NAMES))):
        with pytest.raises(errors.NodeTypeError, match="has no snapshot"):
            user.acquire(other)
    with pytest.raises(errors.EmptyRingError):
        user.acquire(HashRing())


def test_c_gets_no_answer_that_python_would_refuse(user: Any) -> None:
    with pytest.raises(errors.SettingError, match="int_keys"):
        user.acquire(placement.KetamaRing(["a"], flavor="libketama"))
    ring = HashRing([Node("a", dc="eu"), Node("b", dc="us")])
    for locator, count in (ring, 0), (ring.snapshot(spread="node"), 2):
        snapshot = user.acquire(locator)
        assert len(user.look_up(snapshot, "i", [5], 2)[2]) == count
        user.release(snapshot)


def test_acquire_does_not_call_the_snapshot_of_a_state_machine(user: Any) -> None:
    machine = SimpleNamespace(snapshot=lambda: pytest.fail("the state was written"))
    with pytest.raises(errors.NodeTypeError, match="has no snapshot"):
        user.acquire(machine)


def test_acquire_takes_a_live_ring(user: Any) -> None:
    client = SimpleNamespace(execute_command=lambda *_, **__: {b"a": b"{}", b"b": b"{}"})
    with live.from_store(client, "caches") as ring:
        snapshot = user.acquire(ring)
    assert user.nodes(snapshot) == (2, ("a", "b"))
    user.release(snapshot)
    client.execute_command = lambda *_, **__: {}
    with (
        live.from_store(client, "caches") as ring,
        pytest.raises(errors.EmptyRingError, match="'caches' has no member"),
    ):
        user.acquire(ring)


def test_the_reference_implementations_say_why_they_have_no_c_api(user: Any) -> None:
    done = run_python(Path(user.__file__).parent, "-c", "import user", RINGLEADER_PURE="1")
    assert "BuildError: the C API calls ringleader's compiled kernels" in done.stderr


@pytest.mark.ci
@pytest.mark.parametrize(
    ("old", "new"),
    [("RL_API_VERSION 1", "RL_API_VERSION 2"), ("} rl_api;", "void (*later)(void); } rl_api;")],
    ids=["version", "size"],
)
def test_a_module_of_a_later_release_is_refused(tmp_path: Path, old: str, new: str) -> None:
    (tmp_path / HEADER.name).write_text(HEADER.read_text("utf-8").replace(old, new), "utf-8")
    with pytest.raises(ImportError, match="upgrade ringleader, or build the module again"):
        load(build(tmp_path, tmp_path))


def test_functions_are_only_appended_and_cython_has_them_all() -> None:
    """Compiled modules find a function by its place in the table."""
    table = re.findall(r"\(\*(\w+)\)\(", HEADER.read_text("utf-8"))
    lookups = [f"{a}_{b}" for a in ("owner", "owners", "replicas") for b in ("u64", "i64", "bytes")]
    assert table[:14] == ["acquire", "retain", "release", "node_count", "names", *lookups]
    declared = Path(ringleader.__file__).with_name("capi.pxd").read_text("utf-8")
    assert sorted(re.findall(r'(\w+) "ringleader->\1"', declared)) == sorted(table)


@pytest.mark.ci
@pytest.mark.needs("c++")
def test_the_header_is_valid_cpp() -> None:
    command = ["c++", "-x", "c++", "-fsyntax-only", *FLAGS, f"-I{HEADER.parent}", str(SOURCE)]
    subprocess.run(command, check=True)


@pytest.mark.soak
@pytest.mark.needs("cc")
def test_the_extensions_of_the_manual(tmp_path: Path) -> None:
    shown = save_files(tmp_path, "placing.pyx", "routing.c", "setup.py", "use.py")
    built = run_python(tmp_path, "setup.py", "build_ext", "--inplace", CFLAGS="-O0 -g0")
    assert built.returncode == 0, built.stdout + built.stderr
    done = run_python(tmp_path, "use.py")
    assert done.stdout == shown, done.stderr
