"""Writes ketama.json: the owners of keys in libmemcached's plain ketama, and in twemproxy.

twemproxy runs in front of servers of this script, which answer each GET with their number.

    python tests/vectors/make_ketama.py /usr/sbin/nutcracker libmemcached.so.11

(Debian packages nutcracker and libmemcached11; written with 0.5.0 and 1.1.4 on x86-64.)
"""

import itertools
import json
import socket
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from make_formats import MEMCACHED, answers, ask_libmemcached, keys

KETAMA = 3
COUNT = 20_000
#: A name that is no address is an alias.
TWEMPROXY = [
    ({f"127.0.9.{i}:11211": 1 for i in range(1, 11)}, ""),
    ({"127.0.9.11:11211": 6, "127.0.9.12:11212": 3, "/tmp/ringleader-vectors": 2, "a": 4}, "{}"),
    ({f"server{i}": 1 for i in range(61)}, "$$"),
]
#: All short keys made of the characters of hash tags.
TAGGED = [bytes(key) for size in range(5) for key in itertools.product(b"{}$a", repeat=size)]


def serve(listener: socket.socket, number: int) -> None:
    with suppress(OSError), listener.accept()[0] as peer:
        for line in peer.makefile("rb"):
            if line == b"GET\r\n":
                peer.sendall(b":%d\r\n" % number)


def ask_twemproxy(
    program: str, servers: dict[str, int], tag: str, wanted: list[bytes]
) -> list[int]:
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        lines = ["pool:", f"  listen: {folder}/front", "  redis: true", "  hash: fnv1a_64"]
        lines += ["  distribution: ketama", *[f'  hash_tag: "{tag}"'] * bool(tag), "  servers:"]
        for number, (name, weight) in enumerate(servers.items()):
            host, _, port = name.partition(":")
            line = f"{name}:{weight}"
            if name.startswith("/"):
                listener = socket.create_server(name, family=socket.AF_UNIX)
                stack.callback(Path(name).unlink)
            elif port:
                listener = socket.create_server((host, int(port)))
            else:
                listener = socket.create_server(("127.0.0.1", 0))
                line = f"127.0.0.1:{listener.getsockname()[1]}:{weight} {name}"
            stack.enter_context(listener)
            threading.Thread(target=serve, args=(listener, number), daemon=True).start()
            lines.append(f"   - {line}")
        Path(folder, "pool.yml").write_text("\n".join(lines) + "\n", encoding="utf-8")
        with socket.create_server(("127.0.0.1", 0)) as free:
            stats = ["-a", "127.0.0.1", "-s", str(free.getsockname()[1])]
        process = subprocess.Popen(
            [program, "-o", f"{folder}/log", "-c", f"{folder}/pool.yml", *stats]
        )
        stack.callback(process.wait)
        stack.callback(process.terminate)
        client = stack.enter_context(socket.socket(socket.AF_UNIX))
        while client.connect_ex(f"{folder}/front"):
            assert process.poll() is None
            time.sleep(0.1)
        client.settimeout(30)
        reader, owners = client.makefile("rb"), []
        for at in range(0, len(wanted), 500):
            part = wanted[at : at + 500]
            get = b"*2\r\n$3\r\nGET\r\n$%d\r\n%b\r\n"
            client.sendall(b"".join(get % (len(key), key) for key in part))
            owners += [int(reader.readline()[1:]) for _ in part]
        return owners


def main(nutcracker: str, library: str) -> None:
    made, wanted = [], keys(1, COUNT)
    for servers in [*MEMCACHED[:4], dict.fromkeys(MEMCACHED[1], 1)]:
        owners = ask_libmemcached(library, servers, wanted, KETAMA)
        made.append(answers(servers, owners, 1) | {"settings": {"flavor": "libmemcached-plain"}})
    for servers, tag in TWEMPROXY:
        owners = ask_twemproxy(nutcracker, servers, tag, wanted + TAGGED)
        settings = {"flavor": "twemproxy", "hash_tag": tag}
        made.append(answers(servers, owners, 1) | {"settings": settings})
    out = Path(__file__).with_name("ketama.json")
    out.write_text(json.dumps(made, separators=(",", ":")) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main(*sys.argv[1:])
