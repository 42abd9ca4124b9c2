"""Builds ringleader for other platforms, and tests it there. Run it as .ci/platforms.

On each platform, every hash and locator must give what it gives here, the rings and the log that
each platform has written must open, and that platform's tests must pass. macOS's modules are only
compiled and linked: its tests run on this Linux, with Linux's own calls taken away.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from difflib import unified_diff
from functools import partial
from pathlib import Path

import arm
from compiling import CHECKOUT, JOBS, package
from support.local_nodes import running_nodes
from targets import HERE, HOME, TARGETS, Target, install_programs

Check = tuple[str, Callable[[], str]]

DIGESTS = "tests/vectors/digests.py"
WRITTEN = HOME / "written"
#: The seconds after which a script, or a list of tests, has failed.
TIMEOUT_S, TESTS_TIMEOUT_S = 1800, 2 * 3600

EVERYWHERE = ["tests/platforms/test_everywhere.py"]
#: The tests of all locators. The sanitizer ends the process, so pytest must not hold its output.
LOCATORS = [f"tests/placement/test_{it}.py" for it in ("random_lookups", "exclusion", "locators")]
LOCATORS += ["tests/platforms/test_threads.py", "--capture=sys"]
#: What the soak runs, with the compiled Python modules run from their source.
QUICK = {
    "arm": [],  # its owners are compared, and they come from NEON
    "windows": EVERYWHERE,
    "3.14t": [*EVERYWHERE, "tests/platforms/test_threads.py"],
    "3.14t-asan": LOCATORS,
}
PORTABLE = ["tests/platforms", "tests/native", "tests/placement", "tests/keys"]
PORTABLE += ["tests/consensus", "tests/storage", "tests/locks", "tests/sim/test_transcripts.py"]
NODES = ["tests/platforms/test_nodes.py"]
#: QEMU is more than ten times as slow, so ARM runs the tests of what the processor can change: all
#: kernels, the logs on disk, and a member. It leaves out the cases that run only plain Python, the
#: harness that this machine's compiler builds, and a test of resident memory, which counts QEMU's.
EMULATED = ["tests/native", "--ignore=tests/native/test_c_harness.py", *EVERYWHERE]
EMULATED += ["tests/storage/test_directory.py", "tests/storage/test_shared.py"]
EMULATED += ["-m", "not soak"]
EMULATED += ["-k", "not reference] and not reference- and not test_resident_memory"]
FULL = dict.fromkeys(TARGETS, (*PORTABLE, "-m", "daily"))
FULL |= {"arm": tuple(EMULATED), "3.14t-asan": tuple(LOCATORS)}


def python(target: Target | None, *words: object, timeout_s: int = TIMEOUT_S, **env: str) -> str:
    """Run a platform's Python, or this one, and return what it has printed."""
    try:
        done = subprocess.run(
            [*(target.command() if target else [sys.executable]), *map(str, words)],
            cwd=CHECKOUT,
            env=os.environ | (target.environment() if target else {}) | env,
            input=b"",  # Python under Wine does not start with some other kinds of input
            capture_output=True,
            timeout=timeout_s,
        )
    except subprocess.TimeoutExpired as error:
        raise RuntimeError(f"{(error.stdout or b'').decode(errors='replace')}\n{error}") from None
    output = done.stdout.decode(errors="replace").replace("\r\n", "\n")
    assert done.returncode == 0, output + done.stderr.decode(errors="replace")
    return output


def build(target: Target, *, with_cores: bool) -> str:
    target.install()
    objects, with_cores = target.folder / "objects", with_cores and not target.is_kernels_only
    count = package(
        target.toolchain(), objects, target.site, with_cores=with_cores, level=target.level
    )
    return f"{count} modules are compiled and linked"


def compare_owners(target: Target, expected: list[str]) -> str:
    found = python(target, DIGESTS).splitlines()
    assert found == expected, "\n".join(unified_diff(expected, found, lineterm=""))
    return f"{len(found)} hashes and locators give the same values as on this machine"


def write(target: Target | None) -> str:
    name = target.name if target else "here"
    python(target, HERE / "interchange.py", "write", (WRITTEN / name).relative_to(CHECKOUT))
    return "rings and a log are written"


def read(target: Target | None) -> str:
    folders = sorted(path.relative_to(CHECKOUT) for path in WRITTEN.iterdir())
    python(target, HERE / "interchange.py", "read", *folders)
    return f"the rings and logs of {', '.join(path.name for path in folders)} open"


def test(target: Target, arguments: Sequence[str], **env: str) -> str:
    pytest = ["-m", "pytest", "-q", "-p", "no:cacheprovider", "--tb=short"]
    env["RINGLEADER_QUICK"] = "1"
    return python(target, *pytest, *arguments, timeout_s=TESTS_TIMEOUT_S, **env).splitlines()[-1]


def test_nodes(target: Target) -> str:
    if target.runs_nodes:
        return test(target, NODES)
    with tempfile.TemporaryDirectory() as folder, running_nodes(Path(folder, "data")) as port:
        return test(target, NODES, NODES_BASE_PORT=str(port))


def run_all(checks: list[Check], jobs: int) -> bool:
    """Run checks side by side, and return whether all of them have passed."""

    def passes(check: Check) -> bool:
        began_s = time.monotonic()
        try:
            result, has_passed = check[1](), True
        except (AssertionError, RuntimeError, subprocess.SubprocessError) as error:
            result, has_passed = f"FAILED\n{error}", False
        print(f"{check[0]} ({time.monotonic() - began_s:.0f} s): {result}", flush=True)
        return has_passed

    with ThreadPoolExecutor(jobs) as pool:
        return all(list(pool.map(passes, checks)))


def check(targets: list[Target], is_quick: bool, tests: list[str] | None) -> bool:
    """Return whether all checks pass. Only a build that fails keeps the others from running."""
    install_programs([name for each in targets for name in each.programs])
    if not run_all([(it.name, partial(build, it, with_cores=not is_quick)) for it in targets], 1):
        return False
    if is_quick:
        os.environ["RINGLEADER_PURE"] = "cores"
    lists = QUICK if is_quick else FULL
    checks: list[Check] = [
        (it.name, partial(test, it, tests or lists[it.name]))
        for it in targets
        if tests or lists[it.name]
    ]
    if tests:
        return run_all(checks, JOBS)
    running = [it for it in targets if it.runs]
    expected = python(None, DIGESTS).splitlines()
    checks += [(it.name, partial(compare_owners, it, expected)) for it in running]
    if (on_arm := TARGETS["arm"]) in targets:
        more = [] if is_quick else [arm.check_crc, arm.count_instructions]
        checks += [("arm", partial(each, on_arm)) for each in (arm.check_rounding, *more)]
    shutil.rmtree(WRITTEN, ignore_errors=True)
    has_passed = True
    for step, others in ((write, checks), (read, [])):
        steps = [(it.name if it else "here", partial(step, it)) for it in (*running, None)]
        has_passed &= run_all([*others, *steps], JOBS)
    if not is_quick:  # one at a time, because a busy machine causes elections
        whole = [it for it in targets if not it.is_kernels_only]
        checks = [(f"{it.name}, with nodes", partial(test_nodes, it)) for it in whole]
        has_passed &= run_all(checks, 1)
    return has_passed


def main() -> None:
    parser = argparse.ArgumentParser(prog=".ci/platforms", description=__doc__)
    add = parser.add_argument
    add("names", nargs="*", metavar="PLATFORM", help=f"{', '.join(TARGETS)}; by default, all")
    add("--quick", action="store_true", help=f"run the soak's part, on {', '.join(QUICK)}")
    add("--threads", action="store_true", help="only measure lookups from threads on 3.14t")
    add("--tests", nargs=argparse.REMAINDER, help="only run pytest, with the arguments that follow")
    options = parser.parse_args()
    known = QUICK if options.quick else TARGETS
    if unknown := [name for name in options.names if name not in known]:
        parser.error(f"{unknown[0]} is not one of {', '.join(known)}")
    os.environ.pop("PYTHONPATH", None)  # it is only for this program
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # an emulator would compile each import again
    if options.threads:
        free = TARGETS["3.14t"]
        if not run_all([(free.name, partial(build, free, with_cores=False))], 1):
            sys.exit(1)
        sys.exit(subprocess.run([*free.command(), CHECKOUT / "bench/threads.py"]).returncode)
    targets = [TARGETS[name] for name in options.names or known]
    try:
        sys.exit(not check(targets, options.quick, options.tests))
    finally:
        for target in targets:
            target.stop()


if __name__ == "__main__":
    main()
