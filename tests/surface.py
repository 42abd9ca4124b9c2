"""Prints the public methods, arguments and flags of the ringleader on the path, one a line."""

import importlib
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


released = json.loads((Path(__file__).parent / "vectors" / "released.json").read_text("utf-8"))
for module, names in released["names"].items():
    for name in names:
        thing = getattr(importlib.import_module(module), name)
        arguments(f"{module}.{name}", thing)
        for member in dir(thing) if inspect.isclass(thing) else ():
            if member == "__init__" or not member.startswith("_"):
                arguments(f"{module}.{name}.{member}", getattr(thing, member, None))
flags("ringleader", next(each for each in vars(app).values() if isinstance(each, click.Group)))
