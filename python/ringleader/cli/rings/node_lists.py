"""Reads lists of nodes, as people type them and keep them in files.

A misread list would place every key wrongly without any sign. So a list that can be read in two
ways, such as `cache 600`, is refused.
"""

from __future__ import annotations

import codecs
import re

from ringleader.errors import FormatError, LimitError, NodeError, WeightError
from ringleader.limits import NODES_FILE_BYTES_MAX
from ringleader.placement import Node

_COMMENT = re.compile(r"(^|\s)#.*")
_NUMBER = re.compile(r"[0-9]+(\.[0-9]*)?")
_FORM = "write NAME or NAME=WEIGHT, with a comma or a newline between two nodes"


def parse_nodes(text: str) -> list[Node]:
    """Parse nodes with optional weights: `a,b=2,c=0.5`, `a b=2 c=0.5`, or the lines of a file.

    Raises:
        WeightError, NodeError, LimitError: the list is unclear, or a name or a weight is invalid.
    """
    text = text.removeprefix("\ufeff")
    if re.match(r"""\s*(\[\s*["']|\{)""", text):
        raise NodeError(f"the list of nodes looks like JSON; {_FORM}")
    if "\n" in text or "\r" in text:
        return _of_lines(text)
    words = text.split()
    if "," in text or len(words) < 2:
        return [_node(item.strip()) for item in text.split(",")]
    # In `a 600`, `a weight=2` or `a # old`, the further words are probably no names.
    if any(_NUMBER.fullmatch(it) or it.startswith(("=", "#", "weight=")) for it in words):
        raise NodeError(f"{text[:80]!r} is not a clear list of nodes; {_FORM}")
    return [_node(word) for word in words]


def read_nodes(path: str) -> list[Node]:
    """Read a text file of nodes. It is UTF-8, or UTF-16 with a byte order mark.

    Raises:
        OSError: the file cannot be read.
        FormatError, WeightError, NodeError, LimitError: it is not a list of nodes.
    """
    with open(path, "rb") as file:
        data = file.read(NODES_FILE_BYTES_MAX + 1)
    if len(data) > NODES_FILE_BYTES_MAX:
        raise LimitError(f"{path}: a list of nodes may have at most {NODES_FILE_BYTES_MAX:,} bytes")
    is_wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        return parse_nodes(data.decode("utf-16" if is_wide else "utf-8") + "\n")
    except UnicodeDecodeError:
        raise FormatError(f"{path} is not text in UTF-8") from None
    except (NodeError, WeightError) as error:
        raise type(error)(f"{path}: {error}") from None


def _of_lines(text: str) -> list[Node]:
    nodes = []
    for number, whole in enumerate(re.split(r"\r\n?|\n", text), 1):
        line = _COMMENT.sub("", whole).strip()
        try:
            if "," not in line and len(line.split()) > 1:
                raise NodeError(f"{line[:80]!r} has several words; {_FORM}")
            nodes += [_node(item.strip()) for item in line.split(",") if item.strip()]
        except (NodeError, WeightError) as error:
            raise type(error)(f"line {number}: {error}") from None
    if not nodes:
        raise NodeError("the list names no node")
    return nodes


def _node(item: str) -> Node:
    name, equals, weight = item.rpartition("=")
    if not equals:
        return Node(item)
    try:
        value = float(weight)
    except ValueError:
        raise WeightError(f"node {name!r}: the weight {weight!r} is not a number") from None
    return Node(name, value)
