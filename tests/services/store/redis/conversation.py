"""A session without a socket, and a reader of what it answers."""

from typing import Any

import hiredis
from services.store.redis.fake_router import FakeCoordinator, FakeRouter
from support.resp import encoded

from ringleader.runtime.users import Users
from ringleader.services.store.redis.commands.table import TABLE
from ringleader.services.store.redis.session import RedisSession
from ringleader.services.store.redis.state import ServerState


class Error(str):
    """An error reply."""


def replies_in(data: bytes) -> list[Any]:
    """All the replies; errors as `Error`.  What is left over is a mistake."""
    reader = hiredis.Reader(replyError=Error)
    reader.feed(data)
    replies = []
    while (reply := reader.gets()) is not False or reader.has_data():
        assert reply is not False or not reader.has_data(), data
        replies.append(reply)
    return replies


def with_users(settings: dict[str, Any]) -> dict[str, Any]:
    """Return a server's settings with `password` turned into the user "default"."""
    others = {key: value for key, value in settings.items() if key != "password"}
    return {"users": Users(settings.get("password") or ""), **others}


class Talk:
    """One client of a service on a `FakeRouter`."""

    def __init__(self, router: FakeRouter | None = None, **settings: Any) -> None:
        self.router = router if router is not None else FakeRouter()
        self.woken: list[RedisSession] = []
        state = settings.pop("state", None)
        settings = with_users(settings)
        self.state: ServerState[RedisSession] = (
            state if state is not None else ServerState(self.router, self.router, TABLE, **settings)
        )
        if state is None:
            self.state.transactions = FakeCoordinator(self.router)  # type: ignore[assignment]
        self.session = RedisSession(self.state, self.woken.append, "10.0.0.1:1000", "10.0.0.9:6379")
        self.state.sessions[self.session.id] = self.session

    @property
    def is_at_gate(self) -> bool:
        return self.session.admission.is_at_gate()

    def send(self, *args: bytes | str | int) -> None:
        self.session.receive(encoded(*args))

    def read(self) -> list[Any]:
        """The replies that are there by now."""
        return replies_in(self.session.output.take())

    def commit(self) -> list[Any]:
        """Let the router execute what it has, until nothing more comes; the replies."""
        data = b""
        while self.router.is_dirty or self.woken or self.session.can_resume():
            self.router.commit()
            woken = self.woken[:]
            self.woken.clear()
            for session in woken:
                session.drain()
            if self.session.can_resume():
                self.session.resume()
            data += self.session.output.take()
        return replies_in(data)

    def ask(self, *args: bytes | str | int) -> Any:
        """One command's only reply."""
        self.send(*args)
        replies = self.read() + self.commit()
        assert len(replies) == 1, replies
        return replies[0]

    def line(self, text: str) -> Any:
        """As `ask`, words separated by spaces."""
        return self.ask(*text.split())
