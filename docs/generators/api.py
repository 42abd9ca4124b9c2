"""Writes reference/api.md and reference/api/ from the docstrings of the public names."""

import ast
import re
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass, field

from generators import markup, source
from generators.public import ALL, INTRODUCTION, LOCATOR_ORDER, PAGES, Entry, Page
from generators.signatures import signature
from generators.source import Definition, Module

NOTICE = "<!-- Written by docs/generate.py; do not edit. -->"
#: What follows this line in a docstring is for the readers of the code.
NOTES = "\n\nImplementation notes\n"
#: The name of a class in backticks. Other code is matched too, so that it is passed over whole.
CLASS_NAME = re.compile(r"```.*?```|`((?:[a-z_]+\.)*[A-Z]\w+)`|`[^`]*`", re.S)


@dataclass(eq=False)
class Item:
    """A module, class, function or variable with a heading of its own."""

    page: Page
    path: str
    title: str
    target: Module | Definition
    constructor: bool = True
    hidden: str = ""
    members: dict[str, Definition] = field(default_factory=dict)
    without: tuple[str, ...] = ()
    like: str = ""

    def key(self, name: str) -> tuple[str, ...]:
        """All that the reference says about a member, and the pages that may share that."""
        member = self.members[name]
        return self.page.twin or self.page.name, name, signature(name, member), member.doc

    @property
    def file(self) -> str:
        """The name of the file that describes it, without the suffix."""
        is_apart = self.page.by_class and self.members
        return f"{self.page.name}-{markup.anchor(self.title)}" if is_apart else self.page.name


class Reference:
    """All items of all pages, and the place where each method is described."""

    def __init__(self, pages: tuple[Page, ...] = PAGES) -> None:
        self.pages = pages
        self.sections: dict[tuple[str, str], list[Item]] = {}
        for page in pages:
            for section in page.sections:
                items = [item for entry in section.entries for item in _items(page, entry)]
                self.sections[page.name, section.title] = items
        self.items = [item for items in self.sections.values() for item in items]
        for page in pages:
            _qualify(page, [item for item in self.items if item.page is page])
        # Members with the same name, signature and docstring are described once: under the first
        # class that defines such a member, or else under the first that inherits one.
        self.homes: dict[tuple[str, ...], Item] = {}
        for own_only in (True, False):
            for item in self.items:
                for name, member in item.members.items():
                    if not own_only or item.target.members.get(name) is member:
                        self.homes.setdefault(item.key(name), item)

    def _home(self, item: Item, name: str) -> Item:
        """The class under which a member is described."""
        if item.like:
            return next(it for it in self.items if it.path == item.like and name in it.members)
        return self.homes[item.key(name)]

    def docs(self) -> dict[str, str]:
        """The docstring of each public name, by its import path."""
        docs = {item.path: item.target.doc for item in self.items}
        for item in self.items:
            docs |= {f"{item.path}.{name}": member.doc for name, member in item.members.items()}
        return docs

    def lacking(self) -> list[str]:
        """The public members of the classes that no page describes, or leaves out on purpose."""
        classes = [
            item
            for item in self.items
            if isinstance(item.target, Definition) and isinstance(item.target.node, ast.ClassDef)
        ]
        lacking = []
        for item in classes:
            bases = [each for each in classes if each.target in item.target.lineage]
            known = {*item.without, *(name for each in bases for name in each.members)}
            public = _members(item.target, Entry(item.path, ALL, inherited=True))
            lacking += [f"{item.path}.{name}" for name in public if name not in known]
        return lacking

    def files(self) -> dict[str, str]:
        written = {f"reference/api/{page.name}.md": self._page(page) for page in self.pages}
        for item in self.items:
            if item.file != item.page.name:
                written[f"reference/api/{item.file}.md"] = self._class_page(item)
        rows = ((f"[{page.title}](api/{page.name}.md)", page.summary) for page in self.pages)
        index = [
            NOTICE,
            "# Python API",
            INTRODUCTION,
            markup.table(("Package", "What it is for"), rows),
        ]
        return {"reference/api.md": "\n\n".join(index) + "\n", **written}

    def _page(self, page: Page) -> str:
        opening = source.module(page.module).doc if page.module else _filled(page.summary)
        blocks = [NOTICE, f"# {page.title}", markup.from_docstring(opening), _filled(page.guides)]
        contents = []
        for section in page.sections:
            items = self.sections[page.name, section.title]
            named = [item for item in items if isinstance(item.target, Definition)]
            links = ", ".join(_link(item.title, item, page.name) for item in named)
            contents.append(_filled(f"- **{section.title}:** {links}", "  "))
        blocks.append("\n".join(contents))
        for section in page.sections:
            blocks += [f"## {section.title}", _filled(section.text)]
            items = self.sections[page.name, section.title]
            blocks.append("\n".join(self._brief(it) for it in items if it.file != page.name))
            for item in items:
                if item.file == page.name:
                    blocks += self._item(item, "###")
        return "\n\n".join(filter(None, blocks)) + "\n"

    def _class_page(self, item: Item) -> str:
        title, *blocks = self._item(item, "#")
        package = f"This class belongs to [{item.page.title}]({item.page.name}.md)."
        return "\n\n".join(filter(None, [NOTICE, title, package, *blocks])) + "\n"

    def _brief(self, item: Item) -> str:
        """What the package's page says about a class that has a file of its own."""
        summary = markup.from_docstring(item.target.doc.partition("\n\n")[0])
        return _filled(f"- {_link(item.title, item, item.page.name)}: {summary}", "  ")

    def _item(self, item: Item, level: str) -> Iterator[str]:
        yield f"{level} `{item.title}`"
        if isinstance(item.target, Definition):
            package, _, name = item.path.rpartition(".")
            code = signature(name, item.target, constructor=item.constructor, hidden=item.hidden)
            if source.module(package) and package != item.page.module:  # else the title names it
                code = f"from {package} import {name}\n\n{code}"
            if code != f"class {name}":
                yield markup.fenced(code, "python")
        yield self._described(item, item.target.doc)
        elsewhere: dict[Item, list[str]] = {}
        for name in item.members:
            elsewhere.setdefault(self._home(item, name), []).append(name)
        own = elsewhere.pop(item, [])
        for home, names in elsewhere.items():
            links = ", ".join(_link(name, home, item.file, name) for name in names)
            other = home.title if home.page is item.page else home.path
            yield _filled(f"Members as in `{other}`: {links}.")
        for name in own:
            yield f"{level}# `{item.title}.{name}`"
            code = signature(name, item.members[name])
            text = self._described(item, item.members[name].doc)
            if code.startswith(f"{name}: "):  # an attribute, whose name is in the heading
                text = f"`{code.removeprefix(f'{name}: ')}`. {text}"
            elif code != name:
                yield markup.fenced(code, "python")
            yield text

    def _described(self, item: Item, doc: str) -> str:
        """A docstring as Markdown, in which the names of other public classes are links."""

        def linked(found: re.Match[str]) -> str:
            meant = self._meant(found[1], item.page) if found[1] else None
            if meant is None or meant is item:
                return found[0]
            return _link(found[1], meant, item.file)

        return CLASS_NAME.sub(linked, markup.from_docstring(doc.partition(NOTES)[0]))

    def _meant(self, name: str, page: Page) -> Item | None:
        """The one item that a name can mean. Only errors need no module on another page."""
        found = [
            item
            for item in self.items
            if f".{item.path}".endswith(f".{name}")
            and ("." in name or item.page is page or item.page.name == "errors")
        ]
        return found[0] if len(found) == 1 else None


def _items(page: Page, entry: Entry) -> Iterator[Item]:
    target = source.module(entry.path) or source.find(entry.path)
    if target is None:
        raise LookupError(f"{entry.path} is listed as public, but the package does not define it")
    if isinstance(target, Definition):
        item = Item(
            page, entry.path, entry.path.rpartition(".")[2], target, entry.constructor, entry.hidden
        )
        if isinstance(target.node, ast.ClassDef):
            item.members, item.without = _members(target, entry), tuple(entry.without.split())
            item.like = entry.like
        yield item
        return
    if entry.path != page.module:
        yield Item(page, entry.path, entry.path, target)
    for name in target.exported() if entry.members == ALL else entry.members.split():
        if name not in entry.without.split():
            yield from _items(page, Entry(f"{entry.path}.{name}", ALL, inherited=entry.inherited))


def _members(owner: Definition, entry: Entry) -> dict[str, Definition]:
    names = entry.members.split()
    if entry.members == ALL:
        classes = owner.lineage if entry.inherited else [owner]
        names = [name for each in classes for name in each.members]
    members = {}
    for name in names:
        found = owner.inherited(name)
        if not found:
            raise LookupError(f"{entry.path}.{name} is listed as public, but it is not defined")
        # An override without a docstring keeps the promise of the method that it overrides.
        member = owner.as_checked(next((each for each in found if each.doc), found[0]))
        if name not in entry.without.split() and (entry.members != ALL or source.is_public(member)):
            members[name] = member
    if members.keys().isdisjoint(("get_node", "get_nodes")):
        return members
    return {name: members[name] for name in LOCATOR_ORDER if name in members} | members


def _qualify(page: Page, items: list[Item]) -> None:
    """Put as much of its import path into each title as gives it an anchor of its own."""
    taken = {markup.anchor(f"{item.title}.{name}") for item in items for name in item.members}
    for item in items:
        if isinstance(item.target, Definition):
            parts = item.path.split(".")
            titles = (".".join(parts[-n:]) for n in range(1 + page.qualified, len(parts) + 1))
            item.title = next(title for title in titles if markup.anchor(title) not in taken)
        taken.add(markup.anchor(item.title))


def _link(text: str, item: Item, source: str, member: str = "") -> str:
    """A link from the file `source` to an item, or to one of its members."""
    file = "" if item.file == source else f"{item.file}.md"
    return f"[`{text}`]({file}#{markup.anchor(f'{item.title}.{member}' if member else item.title)})"


def _filled(text: str, indent: str = "") -> str:
    return textwrap.fill(
        text, 100, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    )
