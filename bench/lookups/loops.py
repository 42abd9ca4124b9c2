"""Laps that look keys up one at a time, in the same Python loop for every contestant."""

from collections.abc import Callable, Sequence
from typing import Any

#: Ends the name of a peer that is called once for each key, in a case where ours is called once.
FOR_EACH_KEY = "one call for each key"


def call_loop(function: Callable[[Any], Any], keys: Sequence[Any]) -> Callable[[], Any]:
    def run() -> Any:
        for key in keys:
            answer = function(key)
        return answer

    return run


def empty_loop(keys: Sequence[Any]) -> Callable[[], Any]:
    def run() -> Any:
        for key in keys:
            answer = key
        return answer

    return run


def subscript_loop(mapping: Any, keys: Sequence[Any]) -> Callable[[], Any]:
    def run() -> Any:
        for key in keys:
            answer = mapping[key]
        return answer

    return run
