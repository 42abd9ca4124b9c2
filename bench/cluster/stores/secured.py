"""ringleader, Valkey and etcd as they are deployed: with a limited user, and TLS everywhere.

Their loads leave the handshakes and the logins out of the CPU time.
"""

from __future__ import annotations

import base64
import http.client
import json
import socket
import ssl
from collections import defaultdict
from contextlib import closing
from pathlib import Path
from typing import Any

from cluster.pages import health
from cluster.processes import Cluster, Connection, wait_until
from support.ports import free_ports

from bench.cluster.generator import KEYS, Sample, Work, fill, load_program, run_load
from bench.cluster.stores.etcd import Etcd
from bench.cluster.stores.ours import Ringleader, tls_settings
from bench.cluster.stores.service import Client, Service
from bench.cluster.stores.valkey import Valkey

USER, PASSWORD = "app", "benchmark"
#: The rules of the user in docs/howto/deploy.md.
RULES = ("on", f">{PASSWORD}", "~key:*", "+@all", "-@dangerous", "+info")


def no_tls() -> str | None:
    """Return why the load generator has no TLS here."""
    try:
        load_program(has_tls=True)
    except RuntimeError as error:
        return f"{error} (Debian: apt-get install libssl-dev)"
    return None


def _protocol(store: Service, name: str, has_tls: bool, login: str = f"{USER}:{PASSWORD}") -> str:
    """Return a protocol with its options, for the load generator."""
    return f"{name}{',tls' * has_tls},login={login},cpu={':'.join(map(str, store.pids()))}"


class SecuredRingleader(Ringleader):
    def __init__(self, name: str = "ringleader", shards: int = 1, *, has_tls: bool = True) -> None:
        super().__init__(name, shards)
        self.has_tls = has_tls

    def start(self, directory: Path) -> None:
        if self.has_tls:
            self._settings["tls"] = tls_settings(directory) | {"clients": True}
        self.cluster = cluster = Cluster(directory, self._dcs, self._settings)
        cluster.launch()
        wait_until(lambda: all(health(cluster, it)[0] == 200 for it in cluster.nodes), "all serve")
        wait_until(lambda: self._call("ACL", "SETUSER", USER, *RULES) == b"OK", "it has the user")
        self.fill()

    def warm_up(self) -> None:
        """Wait until the leaders are spread over the nodes."""
        count = min(self.config.shards, len(self.running.nodes))
        wait_until(lambda: len(self._leaders()) == count, "each node leads a shard")

    def _call(self, *command: str) -> Any:
        sock = socket.create_connection(("127.0.0.1", self.running.nodes["eu-1"].port), 10)
        if self.has_tls:
            context = ssl.create_default_context(cafile=self.config.tls.ca)
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
            sock = context.wrap_socket(sock, server_hostname="127.0.0.1")
        with Connection(sock) as connection:
            return connection.call(*command)

    def _leaders(self) -> list[str]:
        slots: dict[str, str] = defaultdict(str)
        for first, last, (host, port, *_), *_ in self._call("CLUSTER", "SLOTS"):
            slots[f"{host.decode()}:{port}"] += f"/{first}-{last}"
        return [endpoint + ranges for endpoint, ranges in slots.items()]

    def fill(self, keys: int = KEYS) -> None:
        fill(_protocol(self, "resp", self.has_tls, "default:any"), *self._leaders(), keys=keys)

    def load(self, work: Work, seconds: float, login: str = f"{USER}:{PASSWORD}") -> Sample:
        protocol = _protocol(self, "resp", self.has_tls, login)
        return run_load(protocol, self._leaders(), work, seconds)


class DefaultUser(Client):
    """The user of the same cluster who has all rights."""

    store: SecuredRingleader

    def load(self, work: Work, seconds: float) -> Sample:
        return self.store.load(work, seconds, "default:any")


class SecuredValkey(Valkey):
    """The plain ports serve only to set it up. The load and the replicas use those with TLS."""

    def __init__(self, name: str = "Valkey", *, has_tls: bool = True) -> None:
        super().__init__()
        self.name, self.has_tls = name, has_tls

    def start(self, directory: Path) -> None:
        self._tls, self._tls_ports = tls_settings(directory), free_ports(self.member_count)
        super().start(directory)
        assert self._call(0, "ACL", "SETUSER", USER, *RULES) == b"OK"

    def command(self, member: int) -> list[str]:
        command = super().command(member)
        if not self.has_tls:
            return command
        if member:
            command[-1] = str(self._tls_ports[0])
        return [
            *(*command, "--tls-port", str(self._tls_ports[member]), "--tls-replication", "yes"),
            *("--tls-cert-file", str(self._tls["cert"]), "--tls-key-file", str(self._tls["key"])),
            *("--tls-ca-cert-file", str(self._tls["ca"]), "--tls-auth-clients", "optional"),
        ]

    def load(self, work: Work, seconds: float) -> Sample:
        endpoint = f"127.0.0.1:{(self._tls_ports if self.has_tls else self.ports)[0]}"
        return run_load(_protocol(self, "wait", self.has_tls), [endpoint], work, seconds)


class SecuredEtcd(Etcd):
    """Its user has a role for the prefix of the keys, and sends a token with each request."""

    scheme = "https"

    def start(self, directory: Path) -> None:
        self._tls, self._token = tls_settings(directory), ""
        super().start(directory)

    def command(self, member: int) -> list[str]:
        cert, key, ca = (str(self._tls[name]) for name in ("cert", "key", "ca"))
        return [
            *(*super().command(member), "--cert-file", cert, "--key-file", key),
            *("--peer-cert-file", cert, "--peer-key-file", key),
            *("--peer-trusted-ca-file", ca, "--peer-client-cert-auth"),
        ]

    def post(self, member: int, path: str, body: dict[str, Any]) -> dict[str, Any]:
        context = ssl.create_default_context(cafile=str(self._tls["ca"]))
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        to = http.client.HTTPSConnection(
            "127.0.0.1", self.ports[member], timeout=5, context=context
        )
        with closing(to):
            headers = {"Authorization": self._token} if self._token else {}
            to.request("POST", path, json.dumps(body), headers)
            answer: dict[str, Any] = json.loads(to.getresponse().read())
            return answer

    def prepare(self, leader: int) -> None:
        def change(path: str, **body: Any) -> dict[str, Any]:
            answer = self.post(leader, f"/v3/auth/{path}", body)
            assert "header" in answer, answer
            return answer

        fill("grpc,tls", self.endpoint(leader))
        for name in ("root", USER):
            change("user/add", name=name, password=PASSWORD)
            change("role/add", name=name)
            change("user/grant", user=name, role=name)
        first, end = (base64.b64encode(it).decode() for it in (b"key:", b"key;"))
        permission = {"permType": "READWRITE", "key": first, "range_end": end}
        change("role/grant", name=USER, perm=permission)
        change("enable")
        self._users_token = change("authenticate", name=USER, password=PASSWORD)["token"]
        self._token = change("authenticate", name="root", password=PASSWORD)["token"]

    def load(self, work: Work, seconds: float) -> Sample:
        protocol = _protocol(self, "grpc", True, f"{USER}:{self._users_token}")
        return run_load(protocol, [self.endpoint(self.leads())], work, seconds)
