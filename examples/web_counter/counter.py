"""The class that the members replicate, and that the web workers call."""

from dataclasses import dataclass

from ringleader.replicated import command, query


@dataclass
class Counter:
    total: int = 0

    @command
    def add(self, number: int) -> int:
        if number <= 0:
            raise ValueError(f"the number must be positive, not {number}")
        self.total += number
        return self.total

    @query
    def value(self) -> int:
        return self.total
