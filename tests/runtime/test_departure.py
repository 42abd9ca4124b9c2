"""The kernel shows how long a client has waited before it closed its connection."""

import socket
import sys
import time

import pytest

from ringleader.runtime.net.departure import times

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows that")


@pytest.fixture
def pair():
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as client,
        listener.accept()[0] as accepted,
    ):
        client.sendall(b"?")
        assert accepted.recv(1) == b"?"
        yield client, accepted


def test_a_client_that_closes_after_a_silence_has_waited(pair):
    client, accepted = pair
    time.sleep(0.3)
    assert times(accepted).waited_s == 0
    client.close()
    assert accepted.recv(1) == b""
    assert times(accepted).waited_s > 0.25


def test_the_acknowledgement_of_a_late_reply_is_not_taken_for_the_close(pair):
    client, accepted = pair
    client.shutdown(socket.SHUT_WR)
    time.sleep(0.6)
    accepted.sendall(b"!")
    assert client.recv(1) == b"!"
    time.sleep(0.1)  # the acknowledgement may be delayed
    assert times(accepted).waited_s < 0.5
