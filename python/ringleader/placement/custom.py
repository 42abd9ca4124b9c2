"""`CustomRing`: the ring that a program has written for itself, from its table of points.

The table of every ring finds the first token that is >= a 64-bit *place*. So the program's tokens
and hashes are converted to places that give its answers (docs/formats/placement.md):

- With a `Digest`, the digest's range is stretched over the circle. For ">", each token moves back
  by one hash. For "<=", tokens and hashes are inverted, so that the ring runs the other way.
- A function has no known range. Its values are compared with the tokens as they are, and the
  places only number the points.
"""

import operator
import struct
from bisect import bisect_left
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import pairwise
from types import MappingProxyType
from typing import ClassVar, Literal, NoReturn, Self, cast, get_args

import numpy as np
from numpy.typing import NDArray

from ringleader import forks, kernels, limits
from ringleader.errors import (
    DuplicateNode,
    FormatError,
    LimitError,
    MisuseError,
    SettingError,
    SettingTypeError,
    SpaceError,
    TokenError,
    TokenTypeError,
)
from ringleader.keys import Column, Kernel, Key, KeyColumn
from ringleader.placement import foreign, saved
from ringleader.placement.base_locator import heading
from ringleader.placement.digest import GIVEN, Digest
from ringleader.placement.node import Node, as_node, sorted_nodes
from ringleader.placement.node_lists import swapped
from ringleader.placement.own_keys import own_keys
from ringleader.placement.points import PointRing
from ringleader.placement.ranges import CIRCLE, Ranges, Space
from ringleader.placement.snapshot import Snapshot
from ringleader.placement.stats import RingStats
from ringleader.placement.tables import RingPlacer
from ringleader.placement.topology import Replicas
from ringleader.placement.values import checked_int

KIND = 15
#: Saved rings contain the positions.
Search = Literal[">=", ">", "<="]
_SEARCHES = get_args(Search)
#: No digest has more than 64 bytes, so a larger token is a mistake.
_TOKEN_BYTES_MAX = 128
#: If a ring has more points, and none is in the digest's range, the digest is not the program's.
_FEW_POINTS = 8
#: So many keys of a column become Python objects at a time.
_HASHED_KEYS = 4096


class _DigestKeys(kernels.digests.DigestPlaces, foreign.IntKeys):
    """Replaces each key with its place by a digest of hashlib."""

    replaces_all = True

    def __init__(self, choice: str | None, digest: Digest, is_inverted: bool) -> None:
        self.choice, self._ints = choice, foreign.IntKeys(choice)
        self._digest, self._is_inverted = digest, is_inverted
        super().__init__(*digest._for_hashlib(is_inverted), self._ints)

    def chosen(self, choice: str) -> Self:
        return type(self)(choice, self._digest, self._is_inverted)

    def identity(self, key: Key) -> Key:
        return self._ints(key)

    def around(self, kernel: Kernel) -> Kernel:
        def on_places(column: Column, out: NDArray[np.generic], lo: int, hi: int) -> None:
            places = np.empty(hi - lo, np.uint64)
            for at in range(lo, hi, _HASHED_KEYS):
                keys = tuple(column.tolist(at, min(at + _HASHED_KEYS, hi)))
                self.fill(keys, places[at - lo : at - lo + len(keys)])
            kernel(Column(places), out[lo:hi], 0, hi - lo)

        return self._ints.around(on_places)


class _FunctionKeys(kernels.digests.FunctionPlaces, foreign.IntKeys):
    """Replaces each key with its place by the program's function."""

    choice = None
    replaces_all = takes_own_keys = is_function = True

    def chosen(self, choice: str) -> NoReturn:
        raise _no_int_keys()

    def identity(self, key: Key) -> Key:
        return key

    def column(self, keys: KeyColumn) -> KeyColumn:
        given = own_keys(keys)
        places = np.empty(len(given), np.uint64)
        self.fill(given, places)
        return places

    def around(self, kernel: Kernel) -> Kernel:
        return kernel


class CustomRing(PointRing):
    """The ring that your program has, from its table of points. No key moves.

        >>> import zlib
        >>> names = ["cache-1", "cache-2", "cache-3"]
        >>> points = {zlib.crc32(f"{it}:{n}".encode()): it for it in names for n in range(100)}
        >>> ring = CustomRing(points, hash=Digest("crc32", 4, "big"), search=">=")
        >>> ring["user:42"]
        'cache-2'

    It has the lookups of `HashRing`. Its points never change: for other nodes, build the next ring
    from your program's next table. `update_node` changes all properties but the weight.

    | `hash` | snapshots, C API, mapped files | `to_bytes`, engines, `stats`, `diff` | plans |
    | --- | --- | --- | --- |
    | a `Digest` of MD5, CRC-32, Murmur3 or xxHash | yes | yes | by ranges |
    | any other `Digest` | no | yes | by ranges |
    | a function | no | no | by keys |

    With a `Digest`, tokens are ints, and only the top 64 bits of a wider hash or token count. A
    token may lie above the digest's range. `tokens` and `ranges` have places on a circle of 2**64,
    and `points` has your own tokens.

    A function gets each key as you gave it, which may be any object but None. The keys of an array
    or of an Arrow column become Python's own `str`, `bytes` or `int`. The function may return
    whatever can be compared with the tokens, such as a float or a hexadecimal text. The ring can
    be pickled if the function can.

    Args:
        points: maps each token to a name or a `Node`. A node's weight does not change its points.
            It sets the node's share in `stats` and in bounded loads, and 0 drains the node.
        hash: a `Digest`, or your program's function from a key to its hash.
        search: which point owns a key. ">=" is the first whose token is at least the key's hash, as
            with `bisect_left`. ">" is the first above it, as with `bisect` or `bisect_right`. "<="
            is the last that is not above it, as with `bisect(...) - 1`. The search wraps around
            the end of the ring, and a key's replicas are the next nodes in the same direction.
        int_keys: with a `Digest`, "text" hashes an int key as its decimal text, and "bytes" as
            8 bytes. Without either, int keys are refused.

    Raises:
        TokenError, TokenTypeError: a token does not fit `hash`, or two are equal in their top 64
            bits.
        DuplicateNode: two different `Node` objects have one name.
        SettingError, SettingTypeError: another argument is invalid.
        NodeError, NodeTypeError, LimitError: as `HashRing`.
    """

    __hash__: ClassVar[None]  # type: ignore[assignment]

    def __init__[Token](
        self,
        points: Mapping[Token, str | Node],
        *,
        hash: Digest | Callable[..., Token],
        search: Search,
        int_keys: str | None = None,
    ) -> None:
        if not isinstance(search, str) or search not in _SEARCHES:
            raise SettingError(f"search={search!r} is not one of '>=', '>', '<='")
        if not isinstance(points, Mapping):
            raise SettingTypeError(
                f"points must be a mapping of tokens to nodes, not {type(points).__name__}"
            )
        if len(points) > limits.POINTS_MAX:
            raise LimitError(
                f"{len(points)} points are too many; at most {limits.POINTS_MAX} are allowed"
            )
        given = dict(points)  # in one step, because another thread may change it
        nodes, names = _nodes_of(given.values())
        self._changing = forks.Lock()
        self._hash: Digest | Callable[..., object] = hash
        self._search: Search = search
        self._points: dict[object, str]
        if isinstance(hash, Digest):
            numbers = dict(sorted(zip(map(_checked_token, given), names, strict=True)))
            if len(numbers) < len(given):
                raise TokenError("two tokens are the same number")
            places = _stretched(list(numbers), hash, search)
            self._points, hasher = dict(numbers.items()), hash._hasher(search == "<=")
            if hash.needs_gil:
                self._choose(_DigestKeys(int_keys, hash, search == "<="))
            else:
                self._choose(foreign.IntKeys(int_keys))
        elif callable(hash):
            if int_keys is not None:
                raise _no_int_keys()
            self._points = _in_order(dict(zip(given, names, strict=True)))
            shift = 64 - max(1, len(given).bit_length())
            places = [(number + 1 << shift) - 1 for number in range(len(given))]
            places, hasher = places[::-1] if search == "<=" else places, GIVEN
            self._choose(_FunctionKeys(hash, tuple(self._points), search, shift))
        else:
            raise SettingTypeError(
                'hash must be a function or a Digest, such as Digest("md5", 16, "big"), not '
                f"{type(hash).__name__}"
            )
        by_name: dict[str, list[int]] = {node.name: [] for node in nodes}
        for place, name in zip(places, self._points.values(), strict=True):
            by_name[name].append(place)
        parts = [by_name[node.name] if node.weight > 0 else [] for node in nodes]
        self._build(*hasher, nodes, list(map(len, parts)), [it for part in parts for it in part])

    # --- properties -----------------------------------------------------------------------------

    @property
    def points(self) -> Mapping[object, str]:
        """The name of the node of each of your tokens, in ascending order. It is read-only."""
        return MappingProxyType(self._points)

    @property
    def hash(self) -> Digest | Callable[..., object]:
        """The `Digest` or the function that hashes keys."""
        return self._hash

    @property
    def search(self) -> Search:
        """Which point owns a key: ">=", ">" or "<="."""
        return self._search

    @property
    def space(self) -> Space:
        """The hash space that the ring divides into ranges.

        Raises:
            SpaceError: `hash` is a function.
        """
        if not isinstance(self._hash, Digest):
            raise SpaceError(
                "the hashes of a function have no known range, so this CustomRing has no ranges "
                "and no exact shares; give it a Digest, or count your keys with group_keys(keys) "
                "and moved(a, b, keys). plan_phases(a, b) moves them"
            )
        return self._hash._space(self._search == "<=")

    def _ranges(self, table: RingPlacer, n: int | Replicas) -> Ranges:
        _ = self.space  # refuses a function
        return super()._ranges(table, n)

    def stats(self, policy: Replicas | None = None) -> RingStats:
        """Return the exact share of the hashes that each node owns, as `HashRing.stats` does.

        Raises:
            SpaceError: `hash` is a function.
        """
        _ = self.space  # refuses a function
        return super().stats(policy)

    def _lookup_snapshot(
        self, exclude: Iterable[str | Node] | None = None, spread: str | None = None
    ) -> Snapshot:
        if self._every_key is not None:
            raise SettingError(
                f"{self._described()} needs the interpreter, so this CustomRing has no snapshot, "
                "and serves neither compiled code nor mapped files; threads may share the ring"
            )
        return super()._lookup_snapshot(exclude, spread)

    def _described(self) -> str:
        hash = self._hash
        return f"hash={getattr(hash, '__qualname__', None) or repr(hash)}"

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, CustomRing):
            return NotImplemented
        fields = operator.attrgetter("_points", "nodes", "_hash", "_search", "int_keys")
        return fields(self) == fields(other)

    def __repr__(self) -> str:
        settings = f"{self._described()}, search={self._search!r}{foreign.described(self.int_keys)}"
        return f"<{heading(self, self.names)}, {len(self._points)} points, {settings}>"

    # --- changes --------------------------------------------------------------------------------

    def _refuse_change(self, *arguments: object, **options: object) -> NoReturn:
        """Raise `MisuseError`, because only your program knows its next points."""
        raise MisuseError(
            "a CustomRing does not know how your program makes points; build the next ring from "
            "its next table, or pass exclude= to leave nodes out of a lookup"
        )

    add_node = add_nodes = remove_node = remove_nodes = set_nodes = set_weight = _refuse_change
    _swap = _refuse_change

    def _relabel(self, node: Node) -> None:
        state = self.table.state
        self._publish(kernels.placer.Placer(state, swapped(self.nodes, node), state.names))

    # --- copies and bytes -----------------------------------------------------------------------

    def copy(self) -> Self:
        """Return an independent copy, in O(1) time."""
        clone = type(self).__new__(type(self))
        clone._changing = forks.Lock()
        clone._hash, clone._search, clone._points = self._hash, self._search, self._points
        clone._choose(cast("foreign.IntKeys", self._int_key))
        clone._publish(self.table)
        return clone

    def _arguments(
        self,
    ) -> tuple[dict[object, Node], Digest | Callable[..., object], Search, str | None]:
        nodes = {node.name: node for node in self.nodes}
        points = {token: nodes[name] for token, name in self._points.items()}
        return points, self._hash, self._search, self.int_keys

    def __reduce__(self) -> tuple[object, ...]:
        if isinstance(self._hash, Digest):
            return super().__reduce__()
        return type(self)._made, self._arguments()

    @classmethod
    def _made[Token](
        cls,
        points: Mapping[Token, Node],
        hash: Digest | Callable[..., Token],
        search: Search,
        int_keys: str | None,
    ) -> Self:
        """A ring of this class, whose own constructor may have other arguments."""
        ring = cls.__new__(cls)
        CustomRing.__init__(ring, points, hash=hash, search=search, int_keys=int_keys)
        return ring

    def to_bytes(self) -> bytes:
        """Save the digest, the nodes and the points, with a checksum (docs/formats/saved.md).

        Raises:
            SettingError: `hash` is a function.
        """
        digest, nodes = self._hash, self.nodes
        if not isinstance(digest, Digest):
            raise SettingError(
                "a function cannot be saved; give the CustomRing a Digest as hash, or pickle it"
            )
        body = saved.Writer()
        foreign.write_version(body, self.int_keys)
        body.text(digest.name)
        is_little, search = digest.byteorder == "little", _SEARCHES.index(self._search)
        body.put("BBBBQ", digest.size, is_little, digest.signed, search, digest.seed)
        _write_numbers(body, [] if digest.modulus is None else [digest.modulus])
        body.nodes(nodes)
        _write_numbers(body, cast("list[int]", list(self._points)))
        positions = {node.name: position for position, node in enumerate(nodes)}
        body.put(f"{len(self._points)}I", *map(positions.__getitem__, self._points.values()))
        return saved.frame(KIND, body)

    @classmethod
    def from_bytes(
        cls, data: bytes | bytearray | memoryview, *, points_max: int = limits.POINTS_MAX
    ) -> Self:
        """Load a ring that `to_bytes` saved; see `HashRing.from_bytes`.

        It raises what `HashRing.from_bytes` does.
        """
        points_max = checked_int("points_max", points_max)

        def body(reader: saved.Reader) -> CustomRing | int:
            int_keys, name = foreign.read_version(reader), reader.text()
            size, is_little, signed, search, seed = reader.take("BBBBQ")
            moduli, nodes, tokens = _read_numbers(reader), reader.nodes(), _read_numbers(reader)
            owners = reader.array(np.uint32, len(tokens)).tolist()
            if max(is_little, signed, len(moduli)) > 1 or search >= len(_SEARCHES):
                raise FormatError("a setting of the saved custom ring is unknown")
            if set(owners) != set(range(len(nodes))) or any(a >= b for a, b in pairwise(tokens)):
                raise FormatError("the points of the saved custom ring do not fit its nodes")
            if len(tokens) > points_max:
                return len(tokens)
            order: Literal["big", "little"] = "little" if is_little else "big"
            modulus = moduli[0] if moduli else None
            digest = Digest(name, size, order, modulus=modulus, signed=bool(signed), seed=seed)
            points = {token: nodes[owner] for token, owner in zip(tokens, owners, strict=True)}
            return cls._made(points, digest, _SEARCHES[search], int_keys)

        loaded = saved.unframe(data, KIND, body)
        if isinstance(loaded, int):
            raise LimitError(f"the saved ring has {loaded} points; points_max={points_max}")
        return cast(Self, loaded)


def _no_int_keys() -> SettingError:
    return SettingError("int_keys needs a Digest; a function gets each key as you gave it")


def _nodes_of(owners: Iterable[str | Node]) -> tuple[tuple[Node, ...], list[str]]:
    """The distinct nodes by name, and the name of each point's node."""
    nodes: dict[str, Node] = {}
    plain: dict[str, Node] = {}  # those that were given by their names
    names = []
    for owner in owners:
        node = plain.get(owner) if type(owner) is str else None
        if node is None:
            node = as_node(owner)
        if type(owner) is str:
            plain[owner] = node
        if (first := nodes.setdefault(node.name, node)) is not node and first != node:
            raise DuplicateNode(
                f"the points have two different nodes of the name {node.name!r}; give all points "
                "of a node the same Node"
            )
        names.append(node.name)
    return sorted_nodes(nodes.values()), names


def _checked_token(token: object) -> int:
    if isinstance(token, bool) or not hasattr(token, "__index__"):
        advice = "; int(token, 16) reads a hexadecimal text" if isinstance(token, str) else ""
        raise TokenTypeError(
            f"a token is {type(token).__name__}, but the tokens of a Digest are ints{advice}"
        )
    number = operator.index(token)
    if number.bit_length() >= 8 * _TOKEN_BYTES_MAX:
        raise TokenError(f"a token has {number.bit_length()} bits, which no digest has")
    return number


def _in_order[Token](points: dict[Token, str]) -> dict[object, str]:
    """The points of a function, sorted by their tokens."""
    try:
        tokens = sorted(points)  # type: ignore[type-var]
        is_ordered = all(map(operator.lt, tokens, tokens[1:]))  # type: ignore[arg-type]
    except TypeError as error:
        raise TokenTypeError(f"the tokens cannot be sorted: {error}") from None
    if not is_ordered:
        raise TokenError("the tokens have no order; one of them may be NaN")
    return {token: points[token] for token in tokens}


def _stretched(tokens: Sequence[int], digest: Digest, search: Search) -> list[int]:
    """The place of each of the ascending tokens, on a ring whose hashes have their own places."""
    if not tokens:
        return []
    hashes = digest._hashes()
    count, within = hashes.stop - hashes.start, bisect_left(tokens, hashes.stop)
    if tokens[0] < hashes.start or (within == 0 and len(tokens) > _FEW_POINTS):
        raise TokenError(
            f"the token {tokens[0]} is no hash of {digest!r}, which gives {hashes.start} ... "
            f"{hashes.stop - 1}; check its size, modulus and signed against your program"
        )
    places = [(token - hashes.start) * CIRCLE // count for token in tokens[:within]]
    _check_distinct(tokens, places, digest)
    # The tokens above the range lie in their order between the highest hash and the lowest one.
    above, highest = len(tokens) - within, (count - 1) * CIRCLE // count
    if search == ">":
        # The place of the hash before it. The lowest token comes after those above the range.
        before = [(token - 1 - hashes.start) * CIRCLE // count for token in tokens[:within]]
        places = [min(own - 1, it) for own, it in zip(places, before, strict=True)]
        if within and tokens[0] == hashes.start:
            places[0] = min(highest + above, CIRCLE - 1) - CIRCLE
    end = CIRCLE + min(0, *places[:1], 0)
    first = min(highest + (search != ">"), end - above)
    if search == "<=":  # the last of them owns the hashes below the first token, down to the lowest
        first = end - above
    places += range(first, first + above)
    _check_distinct(tokens, places, digest)
    return [~place % CIRCLE if search == "<=" else place % CIRCLE for place in places]


def _check_distinct(tokens: Sequence[int], places: Sequence[int], digest: Digest) -> None:
    for at, (one, other) in enumerate(pairwise(places)):
        if one >= other:
            raise TokenError(
                f"the tokens {tokens[at]} and {tokens[at + 1]} are equal in the top 64 bits of "
                f"{digest!r}; check its size and modulus against your program, or give the ring "
                "your function as hash"
            )


def _write_numbers(body: saved.Writer, numbers: Sequence[int]) -> None:
    """The numbers ascend."""
    width = (
        max((number.bit_length() for number in (*numbers[:1], *numbers[-1:])), default=0) // 8 + 1
    )
    if width > 8:
        data = b"".join([number.to_bytes(width, "little", signed=True) for number in numbers])
    else:
        words = np.frombuffer(struct.pack(f"<{len(numbers)}q", *numbers), np.uint8)
        data = words.reshape(-1, 8)[:, :width].tobytes()
    body.put("IH", len(numbers), width)
    body.data += data


def _read_numbers(reader: saved.Reader) -> list[int]:
    count, width = reader.take("IH")
    if width == 0:
        raise FormatError("the numbers of the saved custom ring have no bytes")
    data = reader.array(np.uint8, count * width).tobytes()
    cells = (data[at : at + width] for at in range(0, len(data), width))
    return [int.from_bytes(cell, "little", signed=True) for cell in cells]
