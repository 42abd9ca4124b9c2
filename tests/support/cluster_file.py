"""Writes settings as a cluster file, so that tests can read them again."""

from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.parse import _changed, _lines, rows, settings_lines


def to_toml(config: ClusterConfig) -> str:
    """Return the text of a cluster file with these settings. Passwords are never written."""
    shared = [it.name for it in rows("") if it.not_local and it.name != "nodes"]
    lines = _lines({key: getattr(config, key) for key in shared}) + settings_lines(config)
    for node in config.nodes:
        lines += ["", "[[nodes]]", *_lines(_changed(node, rows("nodes")))]
    return "\n".join(lines) + "\n"
