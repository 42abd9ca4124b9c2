"""The lazy dicts pass CPython's own tests of mappings. `test_live_copies.py` tests the rest."""

from __future__ import annotations

import unittest
from collections import OrderedDict, defaultdict
from typing import Any

import pytest

from ringleader.services.objects.cache import PageCache
from ringleader.services.objects.codec import Misfit, codec_of
from ringleader.services.objects.containers import LAZY
from ringleader.services.objects.fields import Fields
from ringleader.services.objects.rows import RowView
from ringleader.services.objects.tables import table_of

mapping_tests = pytest.importorskip("test.mapping_tests", reason="Python lacks its package `test`")


class Tolerant(Fields):
    """Answers questions about a container's type, after which a call would run again."""

    def need_ordinary(self, name: str | None = None) -> None:
        pass


def lazy_class(kind: type) -> type:
    """Return a class whose instances store the items that they begin with, if those can be."""
    codec = codec_of(kind, "x")._replace(factory=None)

    def table(rows: Any) -> Any:
        owner = Tolerant(RowView(rows), PageCache(), "", ordinary_max=0, has_level_7=True)
        return table_of(owner, "x", codec)

    class Mapping(LAZY[kind]):  # type: ignore[misc,valid-type]
        def __new__(cls, /, *args: Any, **kwargs: Any) -> Any:
            items, rows = dict(*args, **kwargs), dict[Any, Any]()
            try:
                table({}).assign(items, rows)
                items = {}
            except Misfit:
                rows = {}
            mapping = LAZY[kind](table(rows))
            mapping.update(items)
            return mapping

    return Mapping


#: These subclass the type, or expect a copy of the same type. A method can do neither.
NOT_APPLICABLE = ("test_fromkeys", "test_copy")


@pytest.mark.parametrize("kind", [dict, defaultdict, OrderedDict])
def test_a_lazy_dict_passes_the_tests_of_cpython(kind: type) -> None:
    namespace: dict[str, Any] = dict.fromkeys(NOT_APPLICABLE) | {"type2test": lazy_class(kind)}
    if kind is not dict:
        namespace["test_repr"] = None  # it expects the text of a dict
    if kind is OrderedDict:
        namespace["test_popitem"] = None  # it expects that to take no argument
    case = type("Case", (mapping_tests.TestHashMappingProtocol,), namespace)
    result = unittest.TestResult()
    unittest.defaultTestLoader.loadTestsFromTestCase(case).run(result)
    assert not "\n".join(text for _, text in result.errors + result.failures)
    assert result.testsRun >= 17
