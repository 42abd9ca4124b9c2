"""Writes Markdown: tables, blocks of code, and the text of docstrings."""

import ast
import re
import textwrap
from collections.abc import Iterable

SECTIONS = {
    "Args:": "Arguments",
    "Attributes:": "Attributes",
    "Raises:": "Raises",
    "Returns:": "Returns",
    "Warns:": "Warns",
    "Yields:": "Yields",
}
CODE = re.compile(r"(``.+?``|`[^`]+`)", re.S)
MARKUP = re.compile(r"[\\*]|<(?=[A-Za-z/])|(?<!\w)_|\](?=[(:])|^[>#+]", re.M)
EMPHASIS = re.compile(r"(?<![\w*\\])((?:\\\*){1,2})([A-Za-z][A-Za-z\s-]*)\1(?![\w\\])")
MANUAL_PAGE = re.compile(r"\bdocs/([\w/-]+\.md)")
LIST_ITEM = re.compile(r" *(\d+\.|[-*]) +(?=\S)")
NAMED_ITEM = re.compile(r"((?:\*{0,2}[\w.]+, )*\*{0,2}[\w.]+):(?: |$)(.*)", re.S)
ALIGNED = re.compile(r"\S {3,}\S|[│▼►]")


def table(head: Iterable[str], rows: Iterable[Iterable[object]]) -> str:
    head = list(head)
    lines = [head, ["---"] * len(head), *([str(cell) for cell in row] for row in rows)]
    return "\n".join("| " + " | ".join(line) + " |" for line in lines)


def fenced(text: str, language: str = "text") -> str:
    return f"```{language}\n{text}\n```"


def anchor(heading: str) -> str:
    """The anchor that GitHub and Sphinx give to a heading."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def escaped(text: str) -> str:
    """Protect what Markdown would take for markup, such as the stars in 2**64, outside of code."""
    parts = CODE.split(text)
    for at in range(0, len(parts), 2):
        part = MARKUP.sub(r"\\\g<0>", parts[at])
        parts[at] = EMPHASIS.sub(lambda found: found[0].replace("\\", ""), part)
    return "".join(parts)


def from_docstring(doc: str) -> str:
    """Convert a docstring with Google's sections. Indented or aligned text becomes a code block.

    The path of a page of the manual becomes a link that works from reference/api/.
    """
    blocks: list[str] = []
    literal: list[str] = []

    def end_literal() -> None:
        if literal:
            text = textwrap.dedent("\n\n".join(literal))
            blocks.append(fenced(text, _language(text)))
            literal.clear()

    for paragraph in re.split(rf"\n\n+|\n(?=(?:{'|'.join(SECTIONS)})\n)", doc):
        head, _, rest = paragraph.partition("\n")
        is_list = LIST_ITEM.match(head) and not ALIGNED.search(head)
        is_literal = head.startswith(("  ", ">>>")) or ALIGNED.search(paragraph)
        if is_literal and not is_list and head not in SECTIONS:
            literal.append(paragraph)
            continue
        end_literal()
        if head in SECTIONS:
            blocks.append(_section(SECTIONS[head], textwrap.dedent(rest)))
        elif is_list:
            blocks.append(_list(paragraph))
        elif paragraph != "::":
            blocks.append(escaped(re.sub(r"::$", ":", paragraph)))
    end_literal()
    return "\n\n".join(
        block if block.startswith("```") else MANUAL_PAGE.sub(r"[\g<0>](../../\1)", block)
        for block in blocks
    )


def _language(text: str) -> str:
    if text.startswith(">>>"):
        return "pycon"
    try:
        ast.parse(text)
    except SyntaxError:
        return "text"
    return "python"


def _section(title: str, body: str) -> str:
    if title in ("Returns", "Yields"):
        return f"**{title}:** {escaped(body)}"
    items = []
    for item in re.split(r"(?<!,)\n(?=\S)", body):
        text = re.sub(r"\n +", "\n", re.sub(r",\n(?=\S)", ", ", item))
        if named := NAMED_ITEM.match(text):
            names = ", ".join(f"`{name}`" for name in named[1].split(", "))
            text = f"{names}: {named[2].lstrip()}"
        items.append("- " + escaped(text).replace("\n", "\n  "))
    return f"**{title}:**\n\n" + "\n".join(items)


def _list(paragraph: str) -> str:
    lines, indent = [], ""
    for line in paragraph.split("\n"):
        if item := LIST_ITEM.match(line):
            mark = item[1].replace("*", "-") + " "
            lines.append(mark + line[item.end() :])
            indent = " " * len(mark)
        else:
            lines.append(indent + line.lstrip())
    return escaped("\n".join(lines))
