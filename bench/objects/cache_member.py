"""One member for the suites `cache` and `inventory`.

Each line of the input has the name of a method of `Measures` and its arguments, and the answer is
its result: milliseconds of CPU time, or MiB.
"""

import gc
import json
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from ringleader.replicated import Table, command, query, replicate
from ringleader.services.objects.codec import codec_of

SLOW_S = 600


@dataclass
class Order:
    user: int
    total: int = 0
    state: str = "open"


@dataclass
class Row:
    amount: int
    errors: list[str] = field(default_factory=list)


@dataclass
class Shop:
    orders: dict[int, Order] = field(default_factory=dict)
    rows: dict[int, Row] = field(default_factory=dict)
    orders_of: dict[int, set[int]] = field(default_factory=dict)
    archive: Table[int, Order] = field(default_factory=Table)

    @command(deadline=SLOW_S)
    def fill(self, name: str, count: int, each: int = 0) -> None:
        items = getattr(self, name)
        for key in range(count):
            if name == "orders_of":
                items[key] = set(range(100 * key, 100 * key + each))
            else:
                items[key] = Row(1) if name == "rows" else Order(key)

    @command
    def buy(self, key: int) -> None:
        self.rows[key].amount += 1
        self.orders[key].total += 1

    @command(atomic=True)
    def pay(self, key: int) -> None:
        self.orders[key].total += 1

    @command(deadline=SLOW_S)
    def pay_ten(self, key: int) -> None:
        for _ in range(10):
            self.pay(key)

    @query
    def describe(self, key: int) -> str:
        return f"{self.orders[key].state.title()} {self.rows[key].amount}"

    @query
    def amount(self, key: int) -> int:
        return self.rows[key].amount

    @query
    def count(self, key: int) -> int:
        return len(self.orders_of[key])

    @command
    def renumber(self, key: int) -> None:
        self.orders_of[key].add(-1 - self.orders_of[key].pop())

    @command(deadline=SLOW_S)
    def expire(self) -> int:
        return len([key for key, order in self.archive.items() if order.state == "late"])

    @query(deadline=SLOW_S)
    def turnover(self) -> int:
        return sum(order.total for order in self.archive.values())


@dataclass
class Bank:
    """Each kind of accounts has one payment with a simple check, and one with a helper."""

    rows: dict[int, Row] = field(default_factory=dict)
    ledger: Table[int, Row] = field(default_factory=Table)

    @command(deadline=SLOW_S)
    def fill(self, name: str, count: int, each: int = 0) -> None:
        getattr(self, name).update((key, Row(10**6)) for key in range(count))

    @command(atomic=True)
    def rows_first(self, key: int, amount: int) -> None:
        if self.rows[key].amount < amount:
            raise ValueError("not covered")
        self.rows[key].amount -= amount

    @command(atomic=True)
    def ledger_first(self, key: int, amount: int) -> None:
        if self.ledger[key].amount < amount:
            raise ValueError("not covered")
        self.ledger[key].amount -= amount

    @command(atomic=True)
    def rows_helper(self, key: int, amount: int) -> None:
        debit(self.rows[key], amount)

    @command(atomic=True)
    def ledger_helper(self, key: int, amount: int) -> None:
        debit(self.ledger[key], amount)

    @command(deadline=SLOW_S)
    def batch(self, payment: str, payments: list[tuple[int, int]]) -> int:
        pay, skipped = getattr(self, payment), 0
        for key, amount in payments:
            try:
                pay(key, amount)
            except ValueError:
                skipped += 1
        return skipped


def debit(row: Row, amount: int) -> None:
    if row.amount < amount:
        raise ValueError("not covered")
    row.amount -= amount


def cpu_ms(work: Callable[[], object]) -> float:
    gc.collect()
    began_s = time.process_time()
    work()
    return (time.process_time() - began_s) * 1000


def resident_mib() -> float:
    gc.collect()
    pages = int(Path("/proc/self/statm").read_text("ascii").split()[1])
    return pages * os.sysconf("SC_PAGESIZE") / 2**20


class Measures:
    def __init__(self, member: Any) -> None:
        self._member = member
        self._filled: set[str] = set()

    def _shop(self, fields: str, count: int, each: int = 0, cls: type = Shop) -> Any:
        name = f"{cls.__name__} {fields} {count} {each}"
        shop = self._member.get(name, cls=cls, timeout=SLOW_S)
        if name not in self._filled:
            self._filled.add(name)
            for own in fields.split():
                shop.fill(own, count, each)
        return shop

    def deleted(self, objects: int) -> float:
        before = resident_mib()
        for name in map(str, range(objects)):
            shop = self._member.get(name, timeout=SLOW_S)
            shop.fill("rows", 2000)
            shop.amount(7)
            self._member.delete(name, timeout=SLOW_S)
        return max(resident_mib() - before, 0.01)

    def callers(self, count: int, threads: int) -> float:
        shop, keys = self._shop("orders rows", count), range(20)

        def call(key: int) -> object:
            return shop.describe(key) if key % 4 else shop.buy(key)

        call(0)
        with ThreadPoolExecutor(threads) as pool:
            return cpu_ms(lambda: list(pool.map(call, keys))) / len(keys)

    def calls(self, name: str, calls: int, fields: str, count: int, each: int = 0) -> float:
        method = getattr(self._shop(fields, count, each), name)
        method(0)
        return cpu_ms(lambda: [method(key % count) for key in range(calls)]) / calls

    def batch(self, name: str, count: int, calls: int, check: str, percent: int) -> float:
        """Make some payments in one call, of which some in each hundred are not covered."""
        bank, skipped = self._shop(name, count, cls=Bank), []
        payments = [(at * 37 % count, 10**9 if at % 100 < percent else 1) for at in range(calls)]
        bank.batch(f"{name}_{check}", [(0, 1)])
        spent_ms = cpu_ms(lambda: skipped.append(bank.batch(f"{name}_{check}", payments)))
        assert skipped == [calls * percent // 100], "a wrong number of payments was skipped"
        return spent_ms

    def sweep(self, name: str, count: int) -> float:
        return cpu_ms(getattr(self._shop("archive", count), name))

    def decoding(self, count: int) -> float:
        """Turn pages into a dict of records, by one call of the library's codec for each."""
        codec, pages = codec_of(Order, "order"), []
        for first in range(0, count, 32):
            keys = [*range(first, min(first + 32, count))]
            items = [[key, codec.dump(Order(key), None)] for key in keys]
            pages.append(msgspec.msgpack.encode([keys, items]))
        load, decode = codec.load, msgspec.msgpack.decode
        return cpu_ms(lambda: {key: load(it) for page in pages for key, it in decode(page)[1]})


def main() -> None:
    with replicate(Shop, others=[Bank]) as member:
        measures = Measures(member)
        for line in sys.stdin:
            name, *arguments = json.loads(line)
            print(getattr(measures, name)(*arguments), flush=True)


if __name__ == "__main__":
    main()
