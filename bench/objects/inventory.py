"""One of three processes that replicate an inventory. It is used as `member.py` is.

Each call reserves an article for a new order, and returns the total of all reservations.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from typing import Any

from bench.objects.member import TIMEOUT_S, PySyncObj, Ringleader, serve


@dataclass
class Article:
    available: int
    reserved: int = 0


@dataclass
class Reservation:
    article: str
    quantity: int


def stock(inventory: Any, articles: int) -> None:
    inventory.articles.update({f"article {at}": Article(10**9) for at in range(articles)})


def reserve(inventory: Any, order: int, name: str, quantity: int) -> int:
    article = inventory.articles[name]
    if article.available < quantity:
        raise ValueError(f"{name} is sold out")
    article.available -= quantity
    article.reserved += quantity
    inventory.reservations[order] = Reservation(name, quantity)
    inventory.total += quantity
    return inventory.total  # type: ignore[no-any-return]


def ordering(call: Callable[[int, str, int], int], articles: int) -> Callable[[int], int]:
    """Return a function that reserves a quantity, of another article for each order."""
    orders = count()
    return lambda number: call(order := next(orders), f"article {order * 7919 % articles}", number)


class RingleaderInventory(Ringleader):
    def start(self, me: int, ports: list[int], secret: str) -> None:
        from ringleader.replicated import Table, command, query

        @dataclass
        class Inventory:
            total: int = 0
            articles: Any = field(default_factory=Table)
            reservations: Any = field(default_factory=Table)

            @command(deadline=60)
            def stock(self, articles: int) -> None:
                stock(self, articles)

            @command(atomic=True)
            def reserve(self, order: int, name: str, quantity: int) -> int:
                return reserve(self, order, name, quantity)

            @query
            def value(self) -> int:
                return self.total

        tables = {"articles": Table[str, Article], "reservations": Table[int, Reservation]}
        Inventory.__annotations__.update(tables)  # the module does not know `Table`
        self._replicate(Inventory, me, ports, secret)
        self.counter = self.member.get(timeout=TIMEOUT_S)

    def stock(self, articles: int) -> None:
        """Fill the inventory, and have the next loads reserve its articles."""
        self.member.get(timeout=60).stock(articles)
        self.add = ordering(self.counter.reserve, articles)


class PySyncObjInventory(PySyncObj):
    def start(self, me: int, ports: list[int], secret: str) -> None:
        from pysyncobj import SyncObj, replicated

        class Inventory(SyncObj):
            def __init__(self, *args: Any) -> None:
                super().__init__(*args)
                self.total, self.articles, self.reservations = 0, {}, {}

            @replicated
            def stock(self, articles: int) -> None:
                stock(self, articles)

            @replicated
            def reserve(self, order: int, name: str, quantity: int) -> int:
                return reserve(self, order, name, quantity)

        self._replicate(Inventory, me, ports)

    def stock(self, articles: int) -> None:
        """Fill the inventory, and have the next loads reserve its articles."""
        self.counter.stock(articles, sync=True, timeout=60)
        call = self.counter.reserve
        self.add = ordering(lambda *args: call(*args, sync=True, timeout=TIMEOUT_S), articles)


if __name__ == "__main__":
    serve({"ringleader": RingleaderInventory}, PySyncObjInventory)
