"""Owners of the rows of a Spark DataFrame. Needs the extra `spark`, on the executors too.

Both functions are lazy, and use the ring as it is at the call. A null key fails the job.
"""

from __future__ import annotations

from typing import Any

from ringleader import _engines
from ringleader.errors import MissingExtra, SettingTypeError
from ringleader.placement import Locator

try:
    import pyarrow as pa
    from pyspark.sql import Column, DataFrame, types
    from pyspark.sql.pandas.functions import arrow_udf
except ImportError as error:
    raise MissingExtra(
        f'ringleader.spark needs its extra ({error}): pip install "ringleader[spark]"'
    ) from error

__all__ = ["partition_by_owner", "with_owner"]

# Not `pandas_udf`: pandas turns integers into floats where one of them is null.
_udf: Any = arrow_udf  # its stubs demand an argument that it warns of
_OTHER_KEYS = (types.StringType, types.CharType, types.VarcharType, types.BinaryType)


def with_owner(df: DataFrame, key: str, ring: Locator, column: str = "owner") -> DataFrame:
    """`df` with one more column: the name of the node that owns the row's `key`.

    Raises:
        ColumnNotFound: no column has the name `key`, or several do.
        KeyTypeError: its type is not an integer, string or binary.
        SettingError: `column` exists.
        EmptyRingError: no node has a positive weight.
    """
    keys, owners = _checked(df, key, ring)
    _engines.check_name("column", column)
    _engines.check_new(column, bool(_fields(df, column)))
    names = pa.array(owners.ring.names, pa.string())

    def owner(batch: pa.Array) -> pa.Array:  # Spark reads these types
        return names.take(owners.positions(batch))

    return df.withColumn(column, _udf(owner, "string")(keys))


def partition_by_owner(df: DataFrame, key: str, ring: Locator) -> DataFrame:
    """The rows of `df`, with those of the node `ring.names[i]` in partition i.

    Errors are those of `with_owner`.
    """
    keys, owners = _checked(df, key, ring)

    def position(batch: pa.Array) -> pa.Array:
        return pa.array(owners.positions(batch))

    # `repartition` would hash the positions, and so put several owners into one partition.
    positions = _udf(position, "int")(keys)
    return df.repartitionById(len(owners.ring), positions)


def _checked(df: DataFrame, key: str, ring: Locator) -> tuple[Column, _engines.Owners]:
    if not isinstance(df, DataFrame):
        kind = type(df)
        raise SettingTypeError(
            f"df must be a pyspark.sql.DataFrame, not {kind.__module__}.{kind.__name__}"
        )
    _engines.check_name("key", key)
    fields = _fields(df, key)
    _engines.check_key(key, len(fields), df.columns)
    stored = fields[0].dataType
    has_ints = isinstance(stored, types.IntegralType)
    if not has_ints and not isinstance(stored, _OTHER_KEYS):
        raise _engines.wrong_type(key, stored.simpleString())
    quoted = "`" + key.replace("`", "``") + "`"  # or a dot would select a field
    return df[quoted], _engines.Owners(ring, key, has_ints)


def _fields(df: DataFrame, name: str) -> list[types.StructField]:
    """The columns that Spark means by this name. By default it ignores case."""
    if str(df.sparkSession.conf.get("spark.sql.caseSensitive")).lower() == "true":
        return [field for field in df.schema if field.name == name]
    return [field for field in df.schema if field.name.lower() == name.lower()]
