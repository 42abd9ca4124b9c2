"""The class whose objects the members replicate."""

from dataclasses import dataclass, field

from ringleader.replicated import command, query


@dataclass
class Orders:
    tokens: list[str] = field(default_factory=list)

    @command
    def add(self, token: str) -> None:
        self.tokens.append(token)

    @query
    def all(self) -> list[str]:
        return self.tokens
