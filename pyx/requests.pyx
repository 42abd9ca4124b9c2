"""Parsing of Redis clients' commands."""

from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from cpython.bytearray cimport PyByteArray_AS_STRING
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.list cimport PyList_New, PyList_SET_ITEM
from cpython.ref cimport Py_INCREF
from libc.stdint cimport uint8_t
from libc.string cimport memcmp

#: Smallest size of a bulk string: "$0" and two line ends.
cdef enum:
    BULK_BYTES_MIN = 6
    DIGITS_MAX = 9


cdef Py_ssize_t _head(
    const char *data, Py_ssize_t at, Py_ssize_t size, Py_ssize_t *number
) noexcept nogil:
    """Parse the length line at `at`. Returns its end, or -1 if it is incomplete or invalid."""
    cdef Py_ssize_t first = at
    number[0] = 0
    while at < size and c'0' <= data[at] <= c'9':
        if at - first == DIGITS_MAX:
            return -1
        number[0] = 10 * number[0] + data[at] - c'0'
        at += 1
    if at == first or (data[first] == c'0' and at - first > 1):
        return -1
    if size - at < 2 or data[at] != c'\r' or data[at + 1] != c'\n':
        return -1
    return at + 2


cdef Py_ssize_t _nothing(const char *data, Py_ssize_t at, Py_ssize_t size) noexcept nogil:
    """Skip empty lines and empty arrays. Returns the offset after them."""
    while at < size:
        if data[at] == c'\n':
            at += 1
        elif data[at] == c'\r' and at + 1 < size and data[at + 1] == c'\n':
            at += 2
        elif size - at >= 4 and memcmp(data + at, b"*0\r\n", 4) == 0:
            at += 4
        else:
            break
    return at


cdef object _argument(
    const char *data,
    Py_ssize_t *at,
    Py_ssize_t size,
    Py_ssize_t bulk_max,
    Py_ssize_t bytes_max,
):
    """Parse the bulk string at `at`, and advance `at`. Returns None if it is incomplete or not
    allowed. `bytes_max` includes its header."""
    cdef Py_ssize_t first, length
    if at[0] >= size or data[at[0]] != c'$':
        return None
    first = _head(data, at[0] + 1, size, &length)
    if first < 0 or length > bulk_max or first - at[0] + length > bytes_max:
        return None
    if length > size - first - 2:
        return None
    at[0] = first + length + 2
    return PyBytes_FromStringAndSize(data + first, length)


cdef Py_ssize_t _command(
    const char *data,
    Py_ssize_t first,
    Py_ssize_t size,
    Py_ssize_t arguments_max,
    Py_ssize_t bulk_max,
    Py_ssize_t command_max,
    list commands,
    Py_ssize_t *longest,
) except -2:
    """Parse the command at `first`. Returns its end, or -1 if it is incomplete or not allowed."""
    cdef Py_ssize_t at, count, place, most = longest[0]
    if data[first] != c'*':
        return -1
    at = _head(data, first + 1, size, &count)
    if at < 0 or count == 0 or count > arguments_max or count * BULK_BYTES_MIN > size - at:
        return -1
    arguments = PyList_New(count)
    for place in range(count):
        argument = _argument(data, &at, size, bulk_max, command_max - (at - first))
        if argument is None:
            return -1
        Py_INCREF(argument)
        PyList_SET_ITEM(arguments, place, argument)
        if PyBytes_GET_SIZE(argument) > most:
            most = PyBytes_GET_SIZE(argument)
    commands.append(arguments)
    longest[0] = most
    return at


def cut(
    data,
    Py_ssize_t count_max,
    Py_ssize_t arguments_max,
    Py_ssize_t bulk_max,
    Py_ssize_t command_max,
):
    """Parse up to `count_max` commands. Returns them, the offset after them, and the size of the
    longest argument.

    A command is an array of bulk strings. Empty lines and empty arrays are skipped. Parsing stops
    at any other type, an inline command, a number above its limit, or incomplete input.
    """
    cdef Py_buffer view
    cdef Py_ssize_t at = 0, end, longest = 0
    cdef list commands = []
    PyObject_GetBuffer(data, &view, PyBUF_SIMPLE)
    try:
        while True:
            at = _nothing(<const char *>view.buf, at, view.len)
            if at == view.len or len(commands) == count_max:
                break
            end = _command(
                <const char *>view.buf, at, view.len, arguments_max, bulk_max, command_max,
                commands, &longest,
            )
            if end < 0:
                break
            at = end
    finally:
        PyBuffer_Release(&view)
    return commands, at, longest


def cut_arguments(
    data,
    Py_ssize_t at,
    list arguments not None,
    Py_ssize_t count_max,
    Py_ssize_t bulk_max,
    Py_ssize_t bytes_max,
):
    """Add up to `count_max` arguments from offset `at` to `arguments`. The last one must end within
    `bytes_max` bytes. Returns the offset after them."""
    cdef Py_buffer view
    cdef Py_ssize_t first = at
    PyObject_GetBuffer(data, &view, PyBUF_SIMPLE)
    try:
        while count_max > 0:
            argument = _argument(
                <const char *>view.buf, &at, view.len, bulk_max, bytes_max - (at - first)
            )
            if argument is None:
                break
            arguments.append(argument)
            count_max -= 1
    finally:
        PyBuffer_Release(&view)
    return at


cdef inline int _hex(uint8_t digit) noexcept nogil:
    """The value of a hexadecimal digit, or -1 for any other byte."""
    if c'0' <= digit <= c'9':
        return digit - c'0'
    digit |= 0x20
    return digit - c'a' + 10 if c'a' <= digit <= c'f' else -1


cdef inline bint _is_space(uint8_t byte) noexcept nogil:
    return byte == c' ' or 9 <= byte <= 13


cdef inline bint _ends_word(uint8_t byte) noexcept nogil:
    return byte == 0 or byte == c' ' or byte == 9 or byte == 10 or byte == 13


cdef inline uint8_t _escaped(uint8_t byte) noexcept nogil:
    """The value of a byte after a backslash."""
    if byte == c'n':
        return 10
    if byte == c'r':
        return 13
    if byte == c't':
        return 9
    if byte == c'b':
        return 8
    return 7 if byte == c'a' else byte


cdef Py_ssize_t _word(
    const uint8_t *line, Py_ssize_t at, uint8_t *out, Py_ssize_t *size
) noexcept nogil:
    """Unquote the word at `at` into `out`. Returns its end.

    A NUL ends the line. Returns -1 if a quote is not closed, or if text follows a closing quote.
    """
    cdef uint8_t mark = 0, byte
    size[0] = 0
    while True:
        byte = line[at]
        if mark == 0:
            if _ends_word(byte):
                return at
            if byte == c'"' or byte == c"'":
                mark = byte
                at += 1
                continue
        elif byte == 0:
            return -1
        elif byte == mark:
            at += 1
            return at if line[at] == 0 or _is_space(line[at]) else -1
        elif byte == c'\\' and mark == c"'":
            if line[at + 1] == mark:
                at += 1
                byte = mark
        elif byte == c'\\' and line[at + 1] != 0:
            at += 1
            byte = _escaped(line[at])
            if line[at] == c'x' and _hex(line[at + 1]) >= 0 and _hex(line[at + 2]) >= 0:
                byte = 16 * _hex(line[at + 1]) + _hex(line[at + 2])
                at += 2
        out[size[0]] = byte
        size[0] += 1
        at += 1


def split(bytes line not None):
    """Split a line into words, with Redis's quoting (sdssplitargs). A NUL ends the line. Returns
    None if a quote is not closed, or if text follows a closing quote."""
    cdef const uint8_t *data = <const uint8_t *>PyBytes_AS_STRING(line)
    cdef bytearray room = bytearray(len(line))
    cdef uint8_t *out = <uint8_t *>PyByteArray_AS_STRING(room)
    cdef Py_ssize_t at = 0, size
    cdef list words = []
    while True:
        while _is_space(data[at]):
            at += 1
        if data[at] == 0:
            return words
        at = _word(data, at, out, &size)
        if at < 0:
            return None
        words.append(PyBytes_FromStringAndSize(<const char *>out, size))


def plain_score(bytes text not None):
    """The number that 1 to 31 digits and at most one point spell.  None for any other text."""
    cdef const char *data = text
    cdef Py_ssize_t at, size = len(text)
    cdef double digits = 0, scale = 0
    if size > 31:
        return None
    for at in range(size):
        if c'0' <= data[at] <= c'9':
            digits = 10 * digits + (data[at] - c'0')
            scale *= 10
        elif data[at] == c'.' and scale == 0:
            scale = 1
        else:
            return None
    if size == (scale != 0):
        return None
    if digits >= 9e15 or scale > 1e21:
        return float(text)
    # Both numbers are exact, so their quotient is rounded correctly (Clinger 1990).
    return digits / scale if scale else digits
