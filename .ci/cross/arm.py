"""The checks of ARM's machine code: how it rounds, and which and how many instructions it runs."""

import re
import subprocess
import sys
from pathlib import Path

from compiling import CHECKOUT, FLAGS
from targets import HERE, Arm, run

#: The cases of instructions.c. The locators have 100 nodes.
CASES = {
    "ring": "`HashRing`, with the hash of an integer",
    "jump": "`JumpHash`",
    "multiprobe": "`MultiProbe`",
    "even": "`Rendezvous`",
    "weighted": "`Rendezvous` with weights",
    "md5": "MD5 of 16 bytes, as in `KetamaRing`",
    "xxh3": "XXH3 of 1,024 bytes",
}
COMPARED_KEYS, COUNTED_KEYS = 100_003, 1024


def check_rounding(arm: Arm) -> str:
    """A last bit that differs would move too few keys for any sample to show it."""
    modules = (arm.site / "ringleader").rglob("*.so")
    code = subprocess.check_output(["aarch64-linux-gnu-objdump", "-d", *modules])
    assert re.search(rb"\bfmul\b", code), "no arithmetic was found in the kernels"
    fused = re.findall(rb"\b(?:fn?m(?:add|sub)|fml[as])\b.*", code)
    assert not fused, f"these round differently from x86-64: {fused}"
    return "no kernel has a fused multiply-add"


def check_crc(arm: Arm) -> str:
    """QEMU logs the code that it runs. All its processors have the instruction, so it is hidden."""
    source, hider, log = (arm.folder / name for name in ("hider.c", "hider.so", "ran.txt"))
    source.write_text("unsigned long getauxval(unsigned long type) { return 0; }\n", "utf-8")
    run(*arm.toolchain().cc, "-shared", "-o", hider, source)
    program = "from ringleader.kernels import hashing\n"
    program += "print([hashing.crc32c(bytes(range(size))) for size in range(257)])"
    expected = subprocess.check_output([sys.executable, "-c", program])
    for has_it in (True, False):
        env = {"QEMU_LOG": "in_asm", "QEMU_LOG_FILENAME": str(log)}
        env |= {} if has_it else {"QEMU_SET_ENV": f"LD_PRELOAD={hider}"}
        assert subprocess.check_output([*arm.command(), "-c", program], env=env) == expected
        assert (b"crc32cx" in log.read_bytes()) == has_it, f"CRC-32C, with {has_it=}"
    log.unlink()
    return "CRC-32C uses the processor's instruction exactly if the processor has it"


def compile_harness(arm: Arm) -> Path:
    program = arm.folder / "instructions"
    sources = [HERE / "instructions.c", arm.folder / "objects/csrc.a"]
    flags = [*FLAGS, "-O1", f"-I{CHECKOUT}/csrc", "-static"]
    run(*arm.toolchain().cc, *flags, *sources, "-o", program)
    return program


def count_instructions(arm: Arm) -> str:
    """Compare NEON's results with the scalar code's, and return a table of their instructions."""
    program = compile_harness(arm)
    rows = ["instructions for each key, scalar and with NEON"]
    for case, title in CASES.items():
        sums, counts = set(), []
        for level in "01":
            words = [str(program), case, level]
            sums.add(subprocess.check_output([*arm.emulator(), *words, f"{COMPARED_KEYS}", "1"]))
            once, twice = (_executed(arm, [*words, f"{COUNTED_KEYS}", n]) for n in "12")
            counts.append((twice - once) / COUNTED_KEYS)
        assert len(sums) == 1, f"{title}: NEON gives other results than the scalar code"
        scalar, neon = counts
        assert neon < scalar, f"{title}: NEON needs {neon} instructions, and scalar code {scalar}"
        rows.append(f"| {title} | {scalar:,.0f} | {neon:,.0f} | {scalar / neon:.1f} |")
    return "\n".join(rows)


def _executed(arm: Arm, words: list[str]) -> int:
    """Return how many instructions a program executes.

    QEMU lists a block's instructions when it translates it, and logs each time that it runs one.
    """
    command = [*arm.emulator(), "-d", "in_asm,exec,nochain", "-D", "/dev/stdout", *words]
    sizes: dict[bytes, int] = {}
    total = listed = 0
    with subprocess.Popen(command, stdout=subprocess.PIPE) as qemu:
        assert qemu.stdout is not None
        for line in qemu.stdout:
            if line.startswith(b"0x"):
                listed += 1
            elif line.startswith(b"Trace"):
                block = line.split()[2]
                if listed:
                    sizes[block], listed = listed, 0
                total += sizes[block]
    assert qemu.returncode == 0, words
    return total
