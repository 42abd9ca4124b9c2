# cython: auto_pickle=False
"""Parses a client's bytes into commands.

`RequestParser.feed` takes received bytes and returns the first complete commands, each a non-empty
list of `bytes`. `take` returns the next ones. A command is an array of bulk strings, or an inline
line. Two parsers share the work:

    kernels.requests    complete arrays of bulk strings within the limits: nearly all input
    strict              the rest: commands that arrive in pieces, lines, and protocol errors

Neither allocates memory for bytes that have not arrived. Both have the limits and error texts of
Redis (networking.c: processInlineBuffer, processMultibulkBuffer).

A command above a limit becomes `Oversized`, and its bytes are skipped as they arrive. Redis closes
the connection instead, so a client that is still sending never reads why.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from ringleader import kernels
from ringleader.errors import RingleaderError
from ringleader.limits import (
    CLIENT_ARGUMENTS_MAX,
    CLIENT_BULK_BYTES_MAX,
    CLIENT_COMMAND_BYTES_MAX,
    CLIENT_INLINE_BYTES_MAX,
    CLIENT_LENGTH_MAX,
    CLIENT_PREAUTH_ARGUMENTS_MAX,
    CLIENT_PREAUTH_BULK_BYTES_MAX,
    CLIENT_STEP_COMMANDS,
    STORE_KEY_BYTES_MAX,
)

_ASTERISK: Final = 0x2A
_DOLLAR: Final = 0x24
_NUMBER: Final = re.compile(rb"(?:0|-?[1-9][0-9]{0,18})\Z")
_cut = kernels.requests.cut
_cut_arguments = kernels.requests.cut_arguments
#: The limits before authentication: commands, arguments, bytes of an argument and of a command.
_PREAUTH_LIMITS: Final = (
    1,
    CLIENT_PREAUTH_ARGUMENTS_MAX,
    CLIENT_PREAUTH_BULK_BYTES_MAX,
    CLIENT_PREAUTH_ARGUMENTS_MAX * CLIENT_PREAUTH_BULK_BYTES_MAX,
)


class ProtocolError(RingleaderError, ValueError):
    """A client has violated the Redis protocol. It is sent this text, and then closed."""


class Oversized(list[bytes]):
    """A placeholder for a command that exceeds a limit.

    Its name is empty, so it is in no table, and `error` is its reply.
    """

    def __init__(self, error: str) -> None:
        super().__init__([b""])
        self.error = error


@dataclass(frozen=True, slots=True)
class RequestLimits:
    """The size limits of one client command.

    Attributes:
        arguments_max: number of arguments, including the name.
        bulk_bytes_max: size of one argument.
        command_bytes_max: total size, including the framing.
    """

    arguments_max: int = CLIENT_ARGUMENTS_MAX
    bulk_bytes_max: int = CLIENT_BULK_BYTES_MAX
    command_bytes_max: int = CLIENT_COMMAND_BYTES_MAX


class RequestParser:
    """Parses the bytes that one Redis connection receives into commands.

    Attributes:
        large: True if the commands last returned may have an argument too long for a key.
        more: True if the buffer has unparsed bytes, for which the caller must call `take`.
        error: the reason why no more commands will come ("Protocol error: ..."), or None.
        trusted: True if the client has authenticated, or need not. Until then, commands are
            returned one at a time, and the limits are low.
    """

    __slots__ = (
        "_args",
        "_buffer",
        "_bulk",
        "_consumed",
        "_missing",
        "_skips",
        "_step_limits",
        "error",
        "large",
        "limits",
        "more",
        "trusted",
    )

    def __init__(self, limits: RequestLimits | None = None, trusted: bool = True) -> None:
        self.limits = limits if limits is not None else RequestLimits()
        self._step_limits = (
            CLIENT_STEP_COMMANDS,
            self.limits.arguments_max,
            self.limits.bulk_bytes_max,
            self.limits.command_bytes_max,
        )
        self.trusted = trusted
        self.error: str | None = None
        self.large = False
        self.more = False
        #: Received bytes that are not consumed yet.
        self._buffer = bytearray()
        #: The current array: its arguments so far, and how many are missing.
        self._args: list[bytes] = []
        self._missing = 0
        #: The size of the current argument, or -1 if its header has not been read.
        self._bulk = -1
        #: Bytes of the current array that have left the buffer.
        self._consumed = 0
        #: True if the rest of the current array is dropped. `_bulk` then counts down.
        self._skips = False

    @property
    def partial(self) -> bool:
        """Return whether the parser is waiting for the rest of a command."""
        return not self.more and (self._missing > 0 or len(self._buffer) > 0)

    def count_buffered(self) -> int:
        """Return the received bytes of commands that have not been returned yet."""
        return self._consumed + len(self._buffer)

    def hold(self, data: bytes) -> None:
        """Buffer received bytes without parsing them, until `take` is called."""
        if self.error is None:
            self._buffer += data
            self.more = True

    def clear(self) -> None:
        """Discard all buffered input."""
        self._buffer.clear()
        self._args = []
        self._bulk = -1
        self._missing = self._consumed = 0
        self.more = self._skips = False

    def feed(self, data: bytes) -> list[list[bytes]]:
        """Add received bytes, and return the first complete commands."""
        if self._buffer or self._missing or not self.trusted or self.error is not None:
            self.hold(data)
            return self.take()
        count_max, arguments_max, bulk_max, command_max = self._step_limits
        commands, end, longest = _cut(data, count_max, arguments_max, bulk_max, command_max)
        self.large = longest > STORE_KEY_BYTES_MAX
        if end < len(data):
            self._buffer += memoryview(data)[end:]
            if not commands:
                return self._strict()
            self.more = True
        return commands

    def take(self) -> list[list[bytes]]:
        """Parse and return the next commands from the buffer; there are none after an `error`.

        Parses at most `limits.CLIENT_STEP_COMMANDS` at a time, so `more` may be true even if the
        result is empty. Arguments are copied once.
        """
        self.large = False
        if self._missing == 0:
            step_limits = self._step_limits if self.trusted else _PREAUTH_LIMITS
            commands, end, longest = _cut(self._buffer, *step_limits)
            if end:
                del self._buffer[:end]
            if commands:
                self.large = longest > STORE_KEY_BYTES_MAX
                self.more = len(self._buffer) > 0
                return commands
        return self._strict()

    def _strict(self) -> list[list[bytes]]:
        """Parse the buffer in Python, in steps of a line, a header, or some arguments.

        After the first command, stop at an array, which the faster C parser may be able to parse.
        """
        commands: list[list[bytes]] = []
        buffer = self._buffer
        size = len(buffer)
        position = 0
        steps_left = CLIENT_STEP_COMMANDS
        self.more = False
        try:
            while position < size:
                is_enough = commands and (buffer[position] == _ASTERISK or not self.trusted)
                if steps_left == 0 or is_enough:
                    self.more = True
                    break
                steps_left -= 1
                if self._missing == 0:
                    if buffer[position] != _ASTERISK:
                        end, line = _line(buffer, position, b"\n", "too big inline request")
                        if end < 0:
                            break
                        if args := split_inline(line.removesuffix(b"\r")):
                            commands.append(args)
                        position = end
                        continue
                    end, line = _line(buffer, position, b"\r\n", "too big mbulk count string")
                    if end < 0:
                        break
                    self._missing = self._array_length(line[1:])
                    self._args = []
                    self._consumed = end - position if self._missing else 0
                    position = end
                    if self._missing > (most := self.limits.arguments_max):
                        why = "too many arguments"
                        commands.append(self._refuse(why, "command_args_max", most))
                    continue
                if self._bulk < 0 and not self._skips:
                    end = self._take_arguments(position)
                    if end > position:
                        position = end
                        if self._missing == 0:
                            commands.append(self._finished())
                        continue
                start = position
                if self._bulk < 0:
                    if buffer[position] != _DOLLAR:
                        got = chr(buffer[position])
                        raise ProtocolError(f"expected '$', got '{got}'")
                    end, line = _line(buffer, position, b"\r\n", "too big bulk count string")
                    if end < 0:
                        break
                    self._bulk = self._bulk_length(line[1:])
                    if not self._skips and (refused := self._check_size()):
                        commands.append(refused)
                    position = end
                    self._consumed += position - start
                    start = position
                if self._skips:
                    position = min(size, start + self._bulk)
                    self._bulk -= position - start
                    self._consumed = 0
                if size - position < self._bulk + 2:
                    break
                position += self._bulk + 2
                self._bulk = -1
                self._missing -= 1
                if self._skips:
                    self._skips = self._missing > 0
                    continue
                self._args.append(bytes(memoryview(buffer)[start : position - 2]))
                self._consumed += position - start
                if self._missing == 0:
                    commands.append(self._finished())
        except ProtocolError as error:
            self.error = f"Protocol error: {error}"
            self.clear()
            return commands
        del buffer[:position]
        return commands

    def _take_arguments(self, position: int) -> int:
        """Consume the complete arguments at `position`, and return where they end."""
        _, _, bulk_max, _ = self._step_limits if self.trusted else _PREAUTH_LIMITS
        room = self.limits.command_bytes_max - self._consumed
        known = len(self._args)
        count = min(self._missing, CLIENT_STEP_COMMANDS)
        end = _cut_arguments(self._buffer, position, self._args, count, bulk_max, room)
        self._missing -= len(self._args) - known
        self._consumed += end - position
        return end

    def _finished(self) -> list[bytes]:
        """Return the completed command, and reset for the next."""
        if self._consumed > STORE_KEY_BYTES_MAX:
            self.large = True
        args, self._args = self._args, []
        self._consumed = 0
        return args

    def _check_size(self) -> Oversized | None:
        """Refuse the current command if the argument that begins now exceeds a limit."""
        if self._bulk > (most := self.limits.bulk_bytes_max):
            return self._refuse("a value is too large", "value_bytes_max", most)
        if self._consumed + self._bulk > (most := self.limits.command_bytes_max):
            return self._refuse("the command is too large", "command_bytes_max", most)
        return None

    def _refuse(self, why: str, limit: str, most: int) -> Oversized:
        """Skip the rest of the current command, and return a placeholder with its error."""
        self._skips = True
        self._args = []
        self._consumed = 0
        return Oversized(f"ERR {why}: limits.{limit} is {most}")

    def _array_length(self, digits: bytes) -> int:
        length = _number(digits)
        if length is None or length > CLIENT_LENGTH_MAX:
            raise ProtocolError("invalid multibulk length")
        if length > CLIENT_PREAUTH_ARGUMENTS_MAX and not self.trusted:
            raise ProtocolError("unauthenticated multibulk length")
        return max(length, 0)

    def _bulk_length(self, digits: bytes) -> int:
        length = _number(digits)
        if length is None or not 0 <= length <= CLIENT_LENGTH_MAX:
            raise ProtocolError("invalid bulk length")
        if length > CLIENT_PREAUTH_BULK_BYTES_MAX and not self.trusted:
            raise ProtocolError("unauthenticated bulk length")
        return length


def _number(digits: bytes) -> int | None:
    return int(digits) if _NUMBER.match(digits) else None


def _line(buffer: bytearray, position: int, end: bytes, too_long: str) -> tuple[int, bytes]:
    """Return the position after the line at `position` and the line, or -1 if it is incomplete.

    Raises:
        ProtocolError: with the text `too_long`.
    """
    found = buffer.find(end, position, position + CLIENT_INLINE_BYTES_MAX)
    if found < 0:
        if len(buffer) - position >= CLIENT_INLINE_BYTES_MAX:
            raise ProtocolError(too_long)
        return -1, b""
    return found + len(end), bytes(buffer[position:found])


def split_inline(line: bytes) -> list[bytes]:
    r"""Split an inline command into arguments, quoted as in Redis: `SET "a b" 'it\'s' "\x00\n"`.

    Raises:
        ProtocolError: a quote is not closed, or text follows the closing quote.
    """
    args = kernels.requests.split(line)
    if args is None:
        raise ProtocolError("unbalanced quotes in request")
    return args
