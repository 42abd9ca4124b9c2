"""The entry points of `lookup`, `lookup_names` and `group_keys`, without a direct path.

The reference of a direct path is the method that it decorates, which answers every call.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

Method = TypeVar("Method", bound=Callable[..., Any])


def direct_lookup(general: Method) -> Method:
    return general


direct_lookup_names = direct_group_keys = direct_lookup
