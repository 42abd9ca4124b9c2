"""The engines on this machine, for tests and bench/owners.py, and the manual's code for them.

All listen on loopback, with no dashboard, and report to nobody.
"""

import doctest
import os
import re
import secrets
import socket
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

PAGE = Path(__file__).resolve().parents[2] / "docs" / "howto" / "files.md"


def section(heading: str) -> str:
    return PAGE.read_text(encoding="utf-8").split(f"\n## {heading}\n")[1].split("\n## ")[0]


def run_examples(heading: str, setup: str = "", **names: Any) -> None:
    """Check the output of the examples at the top of the page, and of those below this heading."""
    assert ">>> " in section(heading)
    text = PAGE.read_text(encoding="utf-8").split("\n## ")[0] + section(heading)
    examples = doctest.DocTestParser().get_doctest(text, names, heading, PAGE.name, None)
    exec(setup, examples.globs)
    assert doctest.DocTestRunner(verbose=False).run(examples).failed == 0


def recipe(engine: str) -> str:
    """The code without prompts below this heading of the page."""
    (code,) = re.findall(r"```python\n(.*?)```", section(engine), re.S)
    return str(code)


def run_recipe(engine: str, **names: Any) -> dict[str, Any]:
    """Run that code with these variables, and return all its variables."""
    exec(recipe(engine), names)
    return names


@contextmanager
def spark(cores: int, java_options: str = "") -> Iterator[Any]:
    from pyspark.sql import SparkSession

    environment = {"SPARK_LOCAL_IP": "127.0.0.1", "PYSPARK_PYTHON": sys.executable}
    with tempfile.TemporaryDirectory() as folder, patch.dict(os.environ, environment):
        settings: dict[str, Any] = {
            "spark.driver.host": "127.0.0.1",
            "spark.driver.extraJavaOptions": java_options,
            "spark.local.dir": folder,
            "spark.sql.warehouse.dir": folder,
            "spark.sql.shuffle.partitions": cores,
            "spark.ui.enabled": False,
            "spark.ui.showConsoleProgress": False,
            "spark.python.authenticate.socketTimeout": "120s",  # for a loaded machine
        }
        with (
            SparkSession.builder.master(f"local[{cores}]").config(map=settings).getOrCreate() as it
        ):
            yield it


@contextmanager
def dask_workers(count: int) -> Iterator[Any]:
    """Worker processes, which Dask uses until the end of the block."""
    from distributed import Client, LocalCluster

    with (
        tempfile.TemporaryDirectory() as folder,
        LocalCluster(
            n_workers=count,
            threads_per_worker=1,
            host="127.0.0.1",
            dashboard_address=None,
            # Its port for metrics is always open, by default on all interfaces.
            scheduler_kwargs={"dashboard": False, "dashboard_address": "127.0.0.1:0"},
            local_directory=folder,
        ) as cluster,
        Client(cluster, timeout=120) as client,
    ):
        yield client


@contextmanager
def reserved_port() -> Iterator[int]:
    """A port that the system gives to nobody else, and that a server can still take."""
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        yield holder.getsockname()[1]


@contextmanager
def ray(cores: int) -> Iterator[Any]:
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(dir="/tmp"))  # short, for sockets
        environment = {
            "RAY_TMPDIR": folder,
            "RAY_AUTH_TOKEN": secrets.token_hex(32),  # or Ray leaves one in the home folder
            "RAY_USAGE_STATS_ENABLED": "0",
            "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # on Linux too: listen on loopback
        }
        stack.enter_context(patch.dict(os.environ, environment))
        import ray.data  # reads the environment
        from ray._private.services import start_ray_process
        from ray.cluster_utils import Cluster

        # An agent that chooses its own port has 15 s to tell it: too few on a loaded machine.
        agents = ("metrics_agent", "metrics_export", "dashboard_agent_listen", "runtime_env_agent")
        settings = {
            **{f"{agent}_port": stack.enter_context(reserved_port()) for agent in agents},
            "num_cpus": cores,
            "resources": {"TPU": 0},  # their type would be asked of a cloud's metadata address
            "object_store_memory": 2**30,
            "include_dashboard": False,
            "include_log_monitor": False,
            "no_monitor": True,
        }

        def start(command: list[str], kind: str, **options: Any) -> Any:
            if kind == "raylet":  # Ray tells it the other three ports, but not this one
                flag = "dashboard_agent_listen_port"
                command = [*command, f"--{flag}={settings[flag]}"]
            return start_ray_process(command, kind, **options)

        stack.enter_context(patch("ray._private.services.start_ray_process", start))
        # Even without dashboard and usage statistics, this process would ask the metadata
        # addresses of three clouds where it runs.  Datasets do not need it.
        with patch("ray._private.services.start_api_server", return_value=("", None)):
            cluster = Cluster(initialize_head=True, head_node_args=settings)
        stack.callback(cluster.shutdown)
        stack.enter_context(ray.init(cluster.address))
        ray.data.DataContext.get_current().enable_progress_bars = False
        yield cluster
