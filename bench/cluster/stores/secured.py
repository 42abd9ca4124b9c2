"""The stores as they are deployed: with TLS everywhere, and a user for the clients.

Their loads leave the handshakes and the logins out of the CPU time.
"""

import base64
import http.client
import json
import shutil
import socket
import ssl
import subprocess
import sys
import tomllib
from contextlib import closing
from pathlib import Path
from typing import Any

from cluster import pages
from cluster.processes import Cluster, Connection, Node, wait_until
from support.certificates import openssl
from support.ports import free_ports

from bench.cluster.generator import KEYS, Sample, Work, fill, load_program, run_load
from bench.cluster.stores.etcd import Etcd
from bench.cluster.stores.ours import Ringleader, address
from bench.cluster.stores.service import Client, Service
from bench.cluster.stores.valkey import Valkey
from bench.cluster.stores.zookeeper import ZooKeeper

USER, PASSWORD = "app", "benchmark"
LOGIN = f"{USER}:{PASSWORD}"
#: The rules of the user in docs/howto/deploy.md, for one prefix of the keys.
RULES = ("on", f">{PASSWORD}", "~key:*", "+@all", "-@dangerous", "+info")
#: The arguments of `ringleader init`. Its hosts only name the machines: all run on 127.0.0.1.
INIT = (
    *("eu=127.0.0.11", "us=127.0.0.12", "ap=127.0.0.13", "--tls-name", "127.0.0.1"),
    *("--users", "eu", "--round-trips", "eu-us=1,us-ap=1,eu-ap=1"),
)
SECURED = "TLS everywhere, and a user"


def no_tls() -> str | None:
    """Return why the load generator has no TLS here."""
    try:
        load_program(has_tls=True)
    except RuntimeError as error:
        return f"{error} (Debian: apt-get install libssl-dev)"
    return None


def _protocol(store: Service, name: str, has_tls: bool = True, login: str = LOGIN) -> str:
    """Return a protocol with its options, for the load generator."""
    return f"{name}{',tls' * has_tls},login={login},cpu={':'.join(map(str, store.pids()))}"


def _certificate(directory: Path) -> tuple[str, str]:
    """Make a certificate that is its own authority, with the kind of key that `init` makes."""
    openssl(
        directory,
        *("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"),
        *("-subj", "/CN=peer", "-addext", "subjectAltName=IP:127.0.0.1"),
        *("-keyout", "peer.key", "-out", "peer.pem"),
    )
    return str(directory / "peer.pem"), str(directory / "peer.key")


class Machines(Cluster):
    """Nodes that each run from their folder of `ringleader init`, which is beside `directory`."""

    def _config_of(self, name: str) -> Path:
        return self.directory.with_name("bench") / name / "cluster.toml"

    @property
    def config(self) -> Path:
        return self._config_of("eu-1")

    def write_config(self, **changes: object) -> None:
        super().write_config(**changes)
        for name in self.nodes.keys() - {"eu-1"}:
            shutil.copy(self.config, self._config_of(name))

    def command(self, node: Node) -> list[str]:
        own = str(self._config_of(node.name))
        return [own if word == str(self.config) else word for word in super().command(node)]


class Deployed(Ringleader):
    """The cluster that `ringleader init` makes for three machines in three datacenters.

    Only its addresses and the folder of its data differ, its TLS if not `has_tls`, and the
    settings in `timing`.
    """

    note = "at the leader"

    def __init__(self, name: str = "ringleader", *, has_tls: bool = True, **timing: int) -> None:
        super().__init__(name, dcs={"eu": 1, "us": 1, "ap": 1})
        self.has_tls, self._timing = has_tls, timing

    def settings(self) -> str:
        secured = SECURED if self.has_tls else "a user"
        return f"made by `init`: {super().settings()}, the lock service, {secured}"

    def start(self, directory: Path) -> None:
        folder = directory / "bench"
        init = [sys.executable, "-m", "ringleader", "init", str(folder), *INIT]
        subprocess.run(init, check=True, stdout=subprocess.DEVNULL)
        settings = tomllib.loads((folder / "eu-1/cluster.toml").read_text("utf-8"))
        del settings["nodes"]
        if not self.has_tls:
            del settings["tls"]
        if self._timing:
            settings.setdefault("timing", {}).update(self._timing)
        settings["data_dir"] = str(directory / "data")
        self.ca = str(folder / "clients/ca.pem")
        self.password = (folder / "password").read_text("utf-8").strip()
        self.cluster = Machines(directory / "data", self._dcs, settings)
        self.running.launch()
        wait_until(lambda: all(map(self._serves, self.running.nodes)), "all serve")
        user = "ACL", "SETUSER", USER, *RULES, "alllocks"
        wait_until(lambda: self._call(*user) == b"OK", "it has the user")
        self.fill()

    def _serves(self, name: str) -> bool:
        process = self.running.nodes[name].process
        status = process and process.poll()
        assert status is None, f"{name} is not running (exit status {status})"
        return pages.health(self.running, name)[0] == 200

    def _call(self, *command: str) -> Any:
        sock = socket.create_connection(("127.0.0.1", self.nodes[0].port), 10)
        if self.has_tls:
            context = ssl.create_default_context(cafile=self.ca)
            sock = context.wrap_socket(sock, server_hostname="127.0.0.1")
        with Connection(sock) as connection:
            connection.call("AUTH", self.password)
            return connection.call(*command)

    @property
    def nodes(self) -> list[Node]:
        return list(self.running.nodes.values())

    def leads(self) -> int:
        """Wait until the node in the leaders' datacenter leads the store and the lock service."""

        def leaders() -> set[str]:
            status = pages.status(self.running, "eu-1")
            return {group["leader"] for group in (status["locks"], *status["shards"])}

        wait_until(lambda: leaders() == {"eu-1"}, "eu-1 leads")
        return 0

    def fill(self, keys: int = KEYS) -> None:
        fill(_protocol(self, "resp", self.has_tls), address(self.nodes[self.leads()]), keys=keys)

    def load(self, work: Work, seconds: float, login: str = LOGIN) -> Sample:
        leader, is_local = self.nodes[self.leads()], work.operation == "local"
        protocol = _protocol(self, "readonly" if is_local else "resp", self.has_tls, login)
        return run_load(
            protocol, [*map(address, self.nodes if is_local else [leader])], work, seconds
        )


class DeployedCell(Deployed):
    """The same cluster, with the loads at its lock service."""

    note = "ZooKeeper's protocol, at the leader"

    def endpoint(self, member: int) -> str:
        return f"127.0.0.1:{self.nodes[member].locks_port}"

    def fill(self, keys: int = KEYS) -> None:
        fill(_protocol(self, "zookeeper"), self.endpoint(self.leads()), keys=keys)

    def load(self, work: Work, seconds: float, login: str = LOGIN) -> Sample:
        protocol = _protocol(self, "zookeeper", login=login)
        return run_load(protocol, [self.endpoint(self.leads())], work, seconds)

    def kill(self, member: int) -> None:
        self.running.kill(self.nodes[member].name)

    def revive(self, member: int) -> None:
        self.running.launch(name := self.nodes[member].name)
        wait_until(lambda: self._serves(name), f"{name} serves")


class DefaultUser(Client):
    """The user of the same cluster who has all rights."""

    store: Deployed

    def load(self, work: Work, seconds: float) -> Sample:
        return self.store.load(work, seconds, f"default:{self.store.password}")


class SecuredValkey(Valkey):
    """The plain ports serve only to set it up. The load and the replicas use those with TLS."""

    def __init__(self, name: str = "Valkey", *, has_tls: bool = True) -> None:
        super().__init__()
        self.name, self.has_tls = name, has_tls

    def start(self, directory: Path) -> None:
        self.ca, self._key = _certificate(directory)
        self._tls_ports = free_ports(self.member_count)
        super().start(directory)
        for member in range(self.member_count):
            assert self._call(member, "ACL", "SETUSER", USER, *RULES) == b"OK"

    def settings(self) -> str:
        return f"{super().settings()}, {SECURED if self.has_tls else 'a user'}"

    def command(self, member: int) -> list[str]:
        command = super().command(member)
        if not self.has_tls:
            return command
        if member:
            command[-1] = str(self._tls_ports[0])
        return [
            *(*command, "--tls-port", str(self._tls_ports[member]), "--tls-replication", "yes"),
            *("--tls-cert-file", self.ca, "--tls-key-file", self._key),
            *("--tls-ca-cert-file", self.ca, "--tls-auth-clients", "optional"),
        ]

    def load(self, work: Work, seconds: float) -> Sample:
        ports = self._tls_ports if self.has_tls else self.ports
        endpoints = [
            f"127.0.0.1:{it}" for it in (ports if work.operation == "local" else ports[:1])
        ]
        return run_load(_protocol(self, "wait", self.has_tls), endpoints, work, seconds)


class SecuredEtcd(Etcd):
    """Its user has a role for the keys and the locks, and sends a token with each request."""

    scheme = "https"

    def start(self, directory: Path) -> None:
        (self.ca, self._key), self._token = _certificate(directory), ""
        super().start(directory)

    def settings(self) -> str:
        return f"{super().settings()}, {SECURED}"

    def command(self, member: int) -> list[str]:
        cert, key = self.ca, self._key
        return [
            *(*super().command(member), "--cert-file", cert, "--key-file", key),
            *("--peer-cert-file", cert, "--peer-key-file", key),
            *("--peer-trusted-ca-file", cert, "--peer-client-cert-auth"),
            # By default, a follower forgets a token that only the leader has seen for five minutes.
            "--auth-token-ttl=86400",
        ]

    def post(self, member: int, path: str, body: dict[str, Any]) -> dict[str, Any]:
        context = ssl.create_default_context(cafile=self.ca)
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
        for keys in ((b"key:", b"key;"), (b"/", b"0")):
            first, end = (base64.b64encode(it).decode() for it in keys)
            permission = {"permType": "READWRITE", "key": first, "range_end": end}
            change("role/grant", name=USER, perm=permission)
        change("enable")
        self.users_token = change("authenticate", name=USER, password=PASSWORD)["token"]
        self._token = change("authenticate", name="root", password=PASSWORD)["token"]

    def load(self, work: Work, seconds: float) -> Sample:
        protocol = _protocol(self, "grpc", login=f"{USER}:{self.users_token}")
        leader = self.leads()
        members = range(self.member_count) if work.operation == "local" else [leader]
        return run_load(protocol, [*map(self.endpoint, members)], work, seconds)


class SecuredZooKeeper(ZooKeeper):
    """The plain ports only tell who leads. Clients log in with the scheme `digest`."""

    def start(self, directory: Path) -> None:
        self.ca, key = _certificate(directory)
        self._key_store, self._tls_ports = directory / "both.pem", free_ports(self.member_count)
        self._key_store.write_bytes(Path(key).read_bytes() + Path(self.ca).read_bytes())
        super().start(directory)

    def settings(self) -> str:
        return f"{super().settings()}, {SECURED}"

    def _more_settings(self, member: int) -> dict[str, object]:
        files = {"keyStore.location": self._key_store, "trustStore.location": self.ca}
        return {
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
            "secureClientPort": self._tls_ports[member],
            "secureClientPortAddress": "127.0.0.1",
            "sslQuorum": "true",
            "ssl.clientAuth": "none",
            **{f"{to}.{key}": it for to in ("ssl", "ssl.quorum") for key, it in files.items()},
        }

    def _protocol(self) -> str:
        return _protocol(self, "zookeeper")

    def endpoint(self, member: int) -> str:
        return f"127.0.0.1:{self._tls_ports[member]}"
