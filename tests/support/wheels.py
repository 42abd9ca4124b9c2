"""Tiny wheels that stand for ringleader, so that the guides' commands can run with the real pip."""

import tomllib
import zipfile
from pathlib import Path

PYPROJECT = Path(__file__).parents[2] / "pyproject.toml"


def write_wheel(folder: Path, version: str, files: dict[str, str]) -> None:
    """Write a wheel with these files, the command `ringleader`, and an empty extra `node`."""
    project = tomllib.loads(PYPROJECT.read_text("utf-8"))["project"]
    script = project["scripts"]["ringleader"]
    info = f"ringleader-{version}.dist-info"
    files = files | {
        f"{info}/METADATA": (
            f"Metadata-Version: 2.1\nName: ringleader\nVersion: {version}\nProvides-Extra: node\n"
            f"Requires-Python: {project['requires-python']}\n"
        ),
        f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        f"{info}/entry_points.txt": f"[console_scripts]\nringleader = {script}\n",
    }
    files[f"{info}/RECORD"] = "".join(f"{name},,\n" for name in [*files, f"{info}/RECORD"])
    folder.mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(folder / f"ringleader-{version}-py3-none-any.whl", "w") as wheel:
        for name, text in files.items():
            wheel.writestr(name, text)
