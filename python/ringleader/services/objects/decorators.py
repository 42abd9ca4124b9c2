"""The decorators that mark the methods of a replicated class, and the types of marked methods."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import update_wrapper
from typing import Any, Concatenate, Generic, ParamSpec, Protocol, Self, TypeVar, overload

from ringleader.errors import MisuseError, SchemaError

P = ParamSpec("P")
R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)


class Watch(Protocol[R_co]):
    """Yields a query's current result and then each changed one, in `for` or `async for`."""

    def __iter__(self) -> Self: ...

    def __next__(self) -> R_co: ...

    def __aiter__(self) -> Self: ...

    async def __anext__(self) -> R_co: ...

    def close(self) -> None:
        """End the iteration."""


class BoundCommand(Protocol[P, R_co]):
    """A command of one object, such as `counter.add`."""

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R_co:
        """Call the method, and wait for its result."""

    def aio(self, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, R_co]:
        """Call the method from asyncio."""


class BoundQuery(BoundCommand[P, R_co], Protocol[P, R_co]):
    """A query of one object, such as `counter.value`."""

    def local(self, *args: P.args, **kwargs: P.kwargs) -> R_co:
        """Read this member's replica, which may lack the newest commands of other processes."""

    def watch(self, *args: P.args, **kwargs: P.kwargs) -> Watch[R_co]:
        """Return an iterator over the current result and each changed one."""


class _PlainMethod:
    """A marked method of an ordinary instance. Every form of call runs the function directly."""

    __slots__ = ("_function", "_instance")

    def __init__(self, function: Callable[..., Any], instance: object) -> None:
        self._function = function
        self._instance = instance

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self._function(self._instance, *args, **kwargs)

    local = __call__

    async def aio(self, /, *args: Any, **kwargs: Any) -> Any:
        """Run the function."""
        return self(*args, **kwargs)

    def watch(self, /, *args: Any, **kwargs: Any) -> Any:
        """Refuse, because nothing reports the changes of an ordinary object."""
        raise MisuseError(
            f"this {type(self._instance).__name__} is an ordinary object, which cannot be watched: "
            "use the handle that `member.get()` returns"
        )


class Marked(Generic[P, R]):
    """The base class of the descriptors that `@command` and `@query` return."""

    def __init__(self, function: Callable[Concatenate[Any, P], R]) -> None:
        if isinstance(function, Marked | staticmethod | classmethod | property):
            raise SchemaError(
                f"@{type(self).__name__.lower()} cannot be combined with "
                f"@{type(function).__name__.lower()}: put it on an ordinary method"
            )
        update_wrapper(self, function)
        self.function: Callable[Concatenate[Any, P], R] = function

    def __call__(self, instance: Any, /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Run the function on an ordinary instance, as in `Counter.add(counter, 5)`."""
        return self.function(instance, *args, **kwargs)


class Command(Marked[P, R]):
    """A method that `@command` has marked."""

    @overload
    def __get__(self, instance: None, owner: type | None = None) -> Self: ...

    @overload
    def __get__(self, instance: object, owner: type | None = None) -> BoundCommand[P, R]: ...

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self if instance is None else _PlainMethod(self.function, instance)


class Query(Marked[P, R]):
    """A method that `@query` has marked."""

    @overload
    def __get__(self, instance: None, owner: type | None = None) -> Self: ...

    @overload
    def __get__(self, instance: object, owner: type | None = None) -> BoundQuery[P, R]: ...

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self if instance is None else _PlainMethod(self.function, instance)


def command(function: Callable[Concatenate[Any, P], R]) -> Command[P, R]:
    """Mark a method that changes the object, so that every replica runs each call exactly once.

    The method must depend only on the object and its arguments. It takes the time from `now()` and
    random numbers from `random()`, and it must not wait, do I/O or call a handle. Its parameters
    and its result need annotations. An exception reaches the caller, and the changes made before
    it remain.
    """
    return Command(function)


def query(function: Callable[Concatenate[Any, P], R]) -> Query[P, R]:
    """Mark a method that only reads the object, so that one replica answers it without the log.

    The method must change nothing. Its parameters and its result need annotations.
    """
    return Query(function)
