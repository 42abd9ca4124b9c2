"""Tells whether a client gave up while its connection waited to be accepted.

A busy node accepts slowly. It then reads a client's commands and the end of its input together, as
if the client had closed at once. Only the kernel has seen the time between the two.
"""

from __future__ import annotations

import socket
import struct
import sys
from typing import Final

#: Linux's `struct tcp_info`, with `tcpi_state`, `tcpi_last_data_sent`, `tcpi_last_data_recv` and
#: `tcpi_last_ack_recv`.
_TCP_INFO: Final = struct.Struct("=B43xI4xII")
_CLOSE_WAIT: Final = 8


def waited_s(sock: socket.socket | None) -> float:
    """Return how long no data flowed before a client closed, or 0 if it is open or not known.

    Replies count as data too. The kernel knows only the time of the client's last packet, and a
    client that has closed just its own direction goes on acknowledging them.
    """
    if sys.platform != "linux" or sock is None:
        return 0.0
    try:
        info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    except OSError:
        return 0.0
    state, *data_ages_ms, packet_age_ms = _TCP_INFO.unpack(info.ljust(_TCP_INFO.size, b"\0"))
    return max(0, min(data_ages_ms) - packet_age_ms) / 1000 if state == _CLOSE_WAIT else 0.0
