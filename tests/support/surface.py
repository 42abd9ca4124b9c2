"""Prints the public methods, arguments and flags of the ringleader on the path, one a line."""

import importlib
import importlib.util
import inspect
import json
from pathlib import Path

import click

from ringleader.cli import app


def arguments(name, thing):
    print(name)
    if inspect.isfunction(thing) or inspect.ismethod(thing):
        for place, argument in enumerate(inspect.signature(thing).parameters.values()):
            print(f"{name}({argument.name}{'' if argument.default is argument.empty else '='})")
            print(f"{name}({argument.name})")
            if argument.kind == argument.POSITIONAL_OR_KEYWORD:
                print(f"{name}({argument.name} at {place})")


def flags(name, command):
    for parameter in command.params:
        for flag in (*parameter.opts, *parameter.secondary_opts):
            print(name, flag)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for each in command.list_commands(context):
            flags(f"{name} {each}", command.get_command(context, each))


#: The API reference lists only these members. The constructors take the private session, and only
#: that session calls the other methods.
LISTED = {
    "ringleader.locks.Cache": ["get", "children", "on_change", "close"],
    "ringleader.locks.Watch": ["close"],
}
#: Only `Cell.lock` and `plan_phases` make these classes, from private objects.
PRIVATE = {"ringleader.locks.Held.__init__", "ringleader.placement.Phase.__init__"}

released = json.loads((Path(__file__).parents[1] / "vectors" / "released.json").read_text("utf-8"))
later = [f"ringleader.{name}" for name in ("locks", "live")]
for module in [*released["names"], *filter(importlib.util.find_spec, later)]:
    exported = getattr(importlib.import_module(module), "__all__", [])
    for name in {*released["names"].get(module, []), *exported}:
        thing = getattr(importlib.import_module(module), name)
        arguments(f"{module}.{name}", thing)
        members = LISTED.get(f"{module}.{name}", dir(thing) if inspect.isclass(thing) else ())
        for member in members:
            path = f"{module}.{name}.{member}"
            is_public = member == "__init__" or not member.startswith("_")
            if is_public and path not in PRIVATE and member in dir(thing):
                arguments(path, getattr(thing, member, None))
flags("ringleader", next(each for each in vars(app).values() if isinstance(each, click.Group)))
