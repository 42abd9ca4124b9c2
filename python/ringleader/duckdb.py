"""Owners of the rows of a DuckDB query. Needs the extra `duckdb`.

`register` adds a SQL function, which works in any query. `with_owner` is much faster on large
tables, because DuckDB calls a Python function once for every 2,048 rows. Both use the ring as it
is at the call. An error in a running query is a `duckdb.Error` that contains our message.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from ringleader import limits
from ringleader._internal import engines
from ringleader.errors import MissingExtra, SettingError, SettingTypeError
from ringleader.placement import Locator

try:
    import duckdb
    import pyarrow as pa
    from duckdb import DuckDBPyConnection, DuckDBPyRelation

    if not hasattr(DuckDBPyRelation, "to_arrow_reader"):
        raise ImportError(f"DuckDB {duckdb.__version__} is too old")
except ImportError as error:
    raise MissingExtra(
        f'ringleader.duckdb needs its extra ({error}): pip install "ringleader[duckdb]"'
    ) from error

__all__ = ["register", "with_owner"]

_SIGNED = ("tinyint", "smallint", "integer", "bigint")
_INTEGERS = {*_SIGNED, *(f"u{name}" for name in _SIGNED)}
#: The types whose text is the key.
_TEXTS = {"varchar", "enum", "uuid"}
#: The settings that a second connection takes over from the first.
_SETTINGS = "SELECT name, value FROM duckdb_settings() WHERE name IN ('search_path', 'TimeZone')"
_TEMPORARY = "SELECT table_name FROM information_schema.tables WHERE table_catalog = 'temp'"
#: A comment, a quoted text or name, a word, or any other character of SQL.
_TOKEN = re.compile(r"""(?s)--[^\n]*|/\*.*?\*/|'[^']*'|"[^"]*"|(\$\w*\$).*?\1|[\w$]+|\S""")
_OWNER_TYPE = pa.dictionary(pa.int32(), pa.string())


def register(
    db: DuckDBPyConnection, name: str, ring: Locator, *, nulls: engines.Nulls = "refuse"
) -> None:
    """Add the SQL function `name(key)`, which returns the name of the node that owns the key.

        >>> import duckdb
        >>> from ringleader import HashRing
        >>> db = duckdb.connect()
        >>> register(db, "owner", HashRing(["cache-1", "cache-2", "cache-3"]))
        >>> db.sql("SELECT owner('user:42')").fetchall()
        [('cache-3',)]

    A key is an integer of up to 64 bits, text or a BLOB. An ENUM or a UUID counts as its text.
    To use a changed ring, call `db.remove_function(name)`, and register the function again.

    Args:
        db: the connection.
        name: the name of the function.
        ring: any locator.
        nulls: "refuse" fails the query if a key is NULL. "keep" returns NULL for that key.

    Raises:
        EmptyRingError: no node has a positive weight.
    """
    _check_connection(db)
    if not isinstance(name, str):
        raise SettingTypeError(f"name must be a function's name, not {type(name).__name__}")
    subject = f"the argument of {name}()"
    owners = engines.Owners(ring, name, nulls, joins_filters=True, subject=subject)
    names = pa.array(owners.ring.names, pa.string())

    def owner(keys: Any) -> Any:
        if not _is_key(keys.type):
            raise engines.wrong_type(subject, keys.type)
        return names.take(_positions(owners, keys))

    # The stubs demand enums in place of the words that DuckDB documents. Without a list of
    # parameters, the function takes one argument of any type.
    create: Any = db.create_function
    create(name, owner, None, "VARCHAR", type="arrow", null_handling="special")


def with_owner(
    db: DuckDBPyConnection,
    source: str,
    key: str,
    ring: Locator,
    column: str = "owner",
    *,
    nulls: engines.Nulls = "refuse",
) -> DuckDBPyRelation:
    """The rows of `source` with one more column: the name of the node that owns the row's `key`.

    The result is a lazy relation of `db`. Each query on it reads `source` again, in large batches
    through a second connection. That connection sees only committed rows, and no temporary tables
    or Python variables. Of the session's settings, it takes over the search path and the time zone.
    It reads all rows and columns of `source`, so filter and select there.

    Args:
        db: the connection.
        source: a SELECT query, or whatever can follow FROM, such as a table's name.
        key: the name of a column. Its type is one of those that `register` lists.
        ring: any locator.
        column: the name of the new column, which is a VARCHAR.
        nulls: "refuse" fails the query if a key is NULL. "keep" gives that row a NULL owner.

    Raises:
        ColumnNotFound: no column has the name `key`.
        KeyTypeError: its type is not that of a key.
        SettingError: `column` exists, `db` is in a transaction, or `source` is empty, names a
            temporary table or reads a SQL variable.
        EmptyRingError: no node has a positive weight.
    """
    _check_connection(db)
    if not isinstance(source, str):
        raise SettingTypeError(
            f"source must be a table's name or a SQL query, not {type(source).__name__}; "
            "register() works with any relation or data frame"
        )
    engines.check_name("key", key)
    engines.check_name("column", column)
    _check_visible(db, source)
    rows = _subquery(source)
    settings = dict(db.sql(_SETTINGS).fetchall())
    with _second_connection(db, settings) as second:
        empty = second.sql(f"FROM {rows} LIMIT 0")
        types = dict(zip(empty.columns, empty.types, strict=True))
        types_from_arrow = second.from_arrow(empty.to_arrow_table()).types

        # DuckDB ignores the case of names, and has already renamed columns of equal names.
        found = [name for name in types if name.lower() == key.lower()]
        engines.check_key(key, len(found), types)
        engines.check_new(column, any(name.lower() == column.lower() for name in types))
        kind = types[found[0]]
        if kind.id not in {*_INTEGERS, *_TEXTS, "blob"}:
            raise engines.wrong_type(f"column {key!r}", kind)
        owners = engines.Owners(ring, found[0], nulls, has_ints=kind.id in _INTEGERS)

        # Arrow would change some types, such as HUGEINT, UUID and TIMETZ. These travel as text.
        pairs = zip(types.items(), types_from_arrow, strict=True)
        as_text = {name for (name, sent), received in pairs if str(sent) != str(received)}
        as_text.update(found if kind.id in _TEXTS else ())
        query = f"SELECT {_select_list(types, dict.fromkeys(as_text, 'VARCHAR'))} FROM {rows}"
        schema = second.sql(f"{query} LIMIT 0").to_arrow_table().schema
    scan = _Scan(db, settings, query, owners, schema.append(pa.field(column, _OWNER_TYPE)))
    restored = _select_list(types, {name: types[name] for name in as_text})
    return db.from_arrow(scan).select(f"{restored}, {_quoted(column)}")


@dataclass(frozen=True)
class _Scan:
    """An Arrow stream of a query's rows and their owners. Each reader runs the query again."""

    db: DuckDBPyConnection
    settings: dict[str, str]
    query: str
    owners: engines.Owners
    schema: pa.Schema

    def __arrow_c_schema__(self) -> Any:
        return self.schema.__arrow_c_schema__()

    def __arrow_c_stream__(self, requested_schema: Any = None) -> Any:
        reader = pa.RecordBatchReader.from_batches(self.schema, self._batches())
        return reader.__arrow_c_stream__(requested_schema)

    def _batches(self) -> Iterator[pa.RecordBatch]:
        names = pa.array(self.owners.ring.names, pa.string())
        with _second_connection(self.db, self.settings) as second:
            for batch in second.sql(self.query).to_arrow_reader(limits.DUCKDB_BATCH_ROWS):
                positions = _positions(self.owners, batch[self.owners.key])
                owner = pa.DictionaryArray.from_arrays(positions, names, safe=False)
                yield pa.RecordBatch.from_arrays([*batch.columns, owner], schema=self.schema)


def _subquery(source: str) -> str:
    """A query in parentheses for the rows of `source`, which may have comments and a semicolon."""
    tokens = [token for token in _TOKEN.finditer(source) if not token[0].startswith(("--", "/*"))]
    while tokens and tokens[-1][0] == ";":
        source = source[: tokens.pop().start()]
    if not tokens:
        raise SettingError("source is empty; pass a table's name or a SQL query")
    is_query = tokens[0][0].lower() in ("select", "from", "with")
    return f"({source}\n)" if is_query else f"(FROM {source}\n)"  # it may end with a comment


def _second_connection(db: DuckDBPyConnection, settings: dict[str, str]) -> DuckDBPyConnection:
    """A connection runs one query at a time, and `db` runs the one that reads our rows."""
    second = db.cursor()
    for name, value in settings.items():
        if value:
            second.execute(f"SET SESSION {name} = {duckdb.ConstantExpression(value)}")
    return second


def _check_connection(db: object) -> None:
    if not isinstance(db, DuckDBPyConnection):
        raise SettingTypeError(f"db must be a DuckDB connection, not {type(db).__name__}")


def _check_visible(db: DuckDBPyConnection, source: str) -> None:
    """Refuse a source in which a second connection might find other rows than `db` does."""
    reason = "with_owner reads through a second connection, which cannot see"
    # Outside a transaction, each statement has a transaction of its own.
    first, second = (db.sql("SELECT txid_current()").fetchall() for _ in range(2))
    if first == second:
        raise SettingError(f"{reason} the open transaction; commit it, or use register()")
    if re.search(r"\bgetvariable\b", source, re.IGNORECASE):
        raise SettingError(f"{reason} SQL variables; write their values, or use register()")
    for (table,) in db.sql(_TEMPORARY).fetchall():
        if re.search(rf"(?<!\w){re.escape(table)}(?!\w)", source, re.IGNORECASE):
            raise SettingError(
                f"{reason} the temporary table or view {table!r}; "
                "copy it into a table, or use register()"
            )


def _is_key(kind: pa.DataType) -> bool:
    """Whether DuckDB passes keys as this type. Extension types hold its internal bytes."""
    names = ("string", "large_string", "string_view", "binary", "large_binary", "binary_view")
    return bool(pa.types.is_integer(kind) or pa.types.is_dictionary(kind)) or (
        str(kind) in (*names, "null")
    )


def _positions(owners: engines.Owners, keys: Any) -> pa.Array:
    positions = owners.positions(keys)
    return pa.array(positions, mask=positions < 0 if owners.keeps_nulls else None)


def _select_list(columns: dict[str, Any], casts: dict[str, Any]) -> str:
    """SQL that lists all `columns`, and casts some of them to the types in `casts`."""
    return ", ".join(
        f"CAST({_quoted(name)} AS {casts[name]}) AS {_quoted(name)}"
        if name in casts
        else _quoted(name)
        for name in columns
    )


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
