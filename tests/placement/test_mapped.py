"""`save_mapped` and `open_mapped`: the same answers as the ring, and safe replacement of files."""

import copy
import gc
import os
import pickle
import stat
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from support.user_code import run_python, save_files

from ringleader import HashRing, Snapshot, kernels, open_mapped, save_mapped
from ringleader.errors import (
    EmptyRingError,
    FormatError,
    SettingError,
    SettingTypeError,
    TooFewNodes,
)
from ringleader.placement import EnvoyRing, KetamaRing, Maglev, NginxRing, TokenRing, load_locator

NAMES = [f"10.0.0.{number}:11211" for number in range(5)]
KEYS = [*(f"user:{number}" for number in range(100)), "", "{tag}é", b"\xff", *range(-20, 20)]
RINGS: dict[str, Callable[[], Any]] = {
    "xxh3": lambda: HashRing({"a": 1, "b\0": 2, "drained": 0, "é": 1}, vnodes=20, seed=2**64 - 1),
    "xxh64": lambda: HashRing(NAMES, vnodes=20, hash="xxh64", seed=5),
    "murmur3": lambda: HashRing(NAMES, vnodes=20, hash="murmur3", seed=2**32 - 1),
    "siphash13": lambda: HashRing(NAMES, vnodes=20, hash="siphash13", seed=2**128 - 1),
    "balanced": lambda: HashRing(NAMES, vnodes=8, placement="balanced"),
    "ketama": lambda: KetamaRing(NAMES, flavor="libketama", int_keys="text"),
    "jenkins": lambda: KetamaRing(NAMES, flavor="libmemcached-plain", int_keys="bytes"),
    "twemproxy": lambda: KetamaRing(NAMES, flavor="twemproxy", hash_tag="{}", int_keys="text"),
    "nginx": lambda: NginxRing(NAMES, int_keys="text"),
    "envoy": lambda: EnvoyRing(NAMES, int_keys="text"),
    "tokens": lambda: TokenRing(NAMES),
}
posix = pytest.mark.skipif(sys.platform == "win32", reason="needs the files of POSIX")
compiled = pytest.mark.skipif(kernels.PURE, reason="needs the compiled kernels")


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "ring.mapped"


@pytest.mark.parametrize("kind", RINGS)
def test_a_file_answers_as_its_ring(kind: str, path: Path) -> None:
    ring = RINGS[kind]()
    save_mapped(ring, path)
    shared = open_mapped(path)
    assert isinstance(shared, Snapshot)
    assert (shared.names, shared.int_keys) == (ring.names, ring.int_keys)
    assert [shared[key] for key in KEYS] == [ring[key] for key in KEYS]
    assert [shared.get_nodes(key, 3) for key in KEYS] == [ring.get_nodes(key, 3) for key in KEYS]
    assert shared.group_keys(KEYS) == ring.group_keys(KEYS)


def test_nodes_without_points_are_not_replicas(path: Path) -> None:
    save_mapped(RINGS["xxh3"](), path)
    with pytest.raises(TooFewNodes):
        open_mapped(path).get_nodes("key", 4)


def test_the_file_does_not_depend_on_earlier_changes(path: Path) -> None:
    ring = HashRing([f"node-{number}" for number in range(30)], vnodes=10)
    ring.remove_node("node-7")
    ring.add_node("first")
    ring.remove_node("node-12")
    save_mapped(ring, path)
    changed = path.read_bytes()
    save_mapped(HashRing(ring.nodes, vnodes=10), path)
    assert path.read_bytes() == changed


@pytest.mark.ci
@pytest.mark.daily("65537")
@compiled
@pytest.mark.parametrize("count", [2**16, 2**16 + 1])
def test_as_many_nodes_as_slices_can_name_and_more(count: int, path: Path) -> None:
    ring = HashRing([f"{number:05}" for number in range(count)], vnodes=1)
    save_mapped(ring, path)
    keys = np.arange(300_000)
    assert np.array_equal(open_mapped(path).lookup_replicas(keys, 3), ring.lookup_replicas(keys, 3))


def test_a_snapshot_outlives_its_file_and_latest_follows_the_path(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(path.parent)
    save_mapped(HashRing(["old"]), path.name)
    old = copy.copy(open_mapped(path.name))
    monkeypatch.chdir(path.parent.parent)
    assert old.latest() is old
    save_mapped(HashRing(["new"]), path)
    new = old.latest()
    assert (old["key"], new["key"], new.path) == ("old", "new", str(path))
    assert new.latest() is new
    assert os.listdir(path.parent) == [path.name]

    path.unlink()
    with pytest.raises(FileNotFoundError):
        new.latest()
    path.write_bytes(b"RLMR")
    with pytest.raises(FormatError, match="truncated"):
        new.latest()
    assert new["key"] == "new"


@posix
def test_latest_follows_a_link_that_is_pointed_elsewhere(path: Path) -> None:
    for name in ("old", "new"):
        save_mapped(HashRing([name]), path.with_name(name))
    path.symlink_to("old")
    shared = open_mapped(path)
    path.unlink()
    path.symlink_to("new")
    assert shared.latest().names == ("new",)


@compiled
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_the_file_is_mapped_shared_until_the_last_copy_is_gone(path: Path) -> None:
    def rights() -> list[str]:
        lines = Path("/proc/self/maps").read_text(encoding="utf-8").splitlines()
        return [line.split()[1] for line in lines if str(path) in line]

    save_mapped(HashRing(NAMES), path)
    shared = open_mapped(path).copy()
    gc.collect()
    assert rights() == ["r--s"]
    del shared
    assert rights() == []


@pytest.fixture
def usual_umask() -> Iterator[None]:
    before = os.umask(0o022)
    yield
    os.umask(before)


@posix
@pytest.mark.usefixtures("usual_umask")
@pytest.mark.parametrize(
    ("hash", "before", "after"),
    [
        ("xxh3", None, 0o444),
        ("xxh3", 0o640, 0o640),
        ("siphash13", None, 0o400),
        ("siphash13", 0o444, 0o400),
        ("siphash13", 0o440, 0o440),
    ],
)
def test_the_mode_of_the_file(hash: str, before: int | None, after: int, path: Path) -> None:
    if before is not None:
        path.touch()
        path.chmod(before)
    save_mapped(HashRing(["a"], vnodes=1, hash=hash, seed=1), path)
    assert stat.S_IMODE(path.stat().st_mode) == after


def test_a_save_that_fails_changes_nothing(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ring = HashRing(["a"])
    save_mapped(ring, path)
    before = path.read_bytes()
    with pytest.raises(EmptyRingError):
        save_mapped(HashRing({"a": 0}), path)
    with pytest.raises(SettingTypeError, match="not a Maglev"):
        save_mapped(Maglev(["a"], table_size=7), path)
    with pytest.raises(SettingTypeError, match="path must be"):
        save_mapped(path, ring)  # type: ignore[arg-type]
    with pytest.raises(SettingError, match="not a regular file"):
        save_mapped(ring, path.parent)

    def full(descriptor: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr("ringleader._internal.descriptors.sync", full)
    with pytest.raises(OSError, match=r"No space.*ring\.mapped"):
        save_mapped(HashRing(["b"]), path)
    assert (os.listdir(path.parent), path.read_bytes()) == ([path.name], before)


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (b"", "this is not a mapped ring file"),
        (b'[[node]]\nname = "a"\n', "this is not a mapped ring file"),
        (HashRing(["a"]).to_bytes(), r"this file has the bytes of to_bytes\(\)"),
    ],
    ids=["empty", "toml", "saved"],
)
def test_another_kind_of_file_is_refused(data: bytes, words: str, path: Path) -> None:
    path.write_bytes(data)
    with pytest.raises(FormatError, match=rf"ring\.mapped: {words}"):
        open_mapped(path)


@posix
def test_what_is_not_a_file_is_refused_without_waiting(path: Path) -> None:
    os.mkfifo(path)
    with pytest.raises(FormatError, match="not a mapped ring file"):
        open_mapped(path)
    with pytest.raises(IsADirectoryError):
        open_mapped(path.parent)
    with pytest.raises(SettingTypeError, match="not bytes"):
        open_mapped(b"RLMR")  # type: ignore[arg-type]


def test_other_uses_of_the_file_say_what_to_do(path: Path) -> None:
    save_mapped(HashRing(["a"]), path)
    with pytest.raises(FormatError, match="open_mapped"):
        load_locator(path)
    with pytest.raises(TypeError, match="path of its file"):
        pickle.dumps(open_mapped(path))


@pytest.mark.skipif(
    sys.platform == "win32" and "WINEPREFIX" in os.environ,
    reason="any ProcessPoolExecutor hangs under Wine 8",
)
def test_the_workers_of_the_manual(tmp_path: Path) -> None:
    shown = save_files(tmp_path, "workers.py")
    done = run_python(tmp_path, "workers.py")
    assert (done.returncode, done.stdout) == (0, shown), done.stderr
