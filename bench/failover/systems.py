"""ringleader and Redis in three datacenters, both with TLS and with the manual's user.

Both offer their sentinels at the manual's addresses, so the clients' files are the same for both.
"""

import re
import secrets
import ssl
import subprocess
from collections.abc import Collection, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from cluster import pages
from cluster.processes import Cluster, Connection, socket_in, wait_until
from cluster.wan import Wan
from support.certificates import Authority

from bench.failover import manual
from bench.failover.clients import CLIENTS, DRIVERS
from bench.queues.application import kill, launch
from bench.queues.failover import contents
from ringleader.replicated import client_token, new_secret

#: The clients' datacenter comes first. No fault touches the last one.
DCS = HOME, NEAR, WITNESS = "eu", "us", "ap"
#: ringleader's `election_ms`, Sentinel's `down-after-milliseconds` and `cluster-node-timeout`.
#: With 1000, a sentinel suspects the new primary before it has connected, and fails over again.
TIMEOUT_MS = 1200


class System(ExitStack):
    """The servers that some clients need. They run from `start` until the `with` block ends.

    Attributes:
        leaders: the datacenter that leads everything, and then the one that should take over.
        files: what the clients need beside the manual's examples, by the names of the files.
    """

    def __init__(
        self, directory: Path, wan: Wan, leaders: Sequence[str], clients: Collection[str]
    ) -> None:
        super().__init__()
        self.directory, self.wan, self.leaders, self.clients = directory, wan, leaders, clients
        # Passwords in Base64 can have characters that a URL must quote.
        self.password, self._admin_password = f"/+{secrets.token_hex(16)}", secrets.token_hex(16)
        authority = Authority(directory / "tls")
        names = [f"DNS:{dc}-1" for dc in DCS]
        names += [f"IP:{wan.host(dc, number)}" for dc in DCS for number in range(3)]
        cert = authority.issue("servers", f"subjectAltName={','.join(names)}")
        self._tls = {"cert": cert, "key": cert.with_suffix(".key"), "ca": authority.pem}
        self.files = {"ca.pem": authority.pem.read_text("ascii")}

    def start(self) -> None:
        raise NotImplementedError

    def hosts(self, client: str) -> list[str]:
        """Return what stands for the manual's three hosts."""
        return [self.wan.host(dc, 0) for dc in DCS]

    def is_led_as_planned(self) -> bool:
        """Return whether the first of `leaders` leads all that the clients use."""
        raise NotImplementedError

    def has_distant_clients(self) -> bool:
        """Return whether a client uses one of the databases 1 to 15 through another node than its
        own. A client of Redis has no choice."""
        return False

    def kill(self, dc: str) -> None:
        """Kill all servers of a datacenter."""
        raise NotImplementedError

    def restart(self, dc: str) -> None:
        """Stop all servers of a datacenter in order, start them, and wait until they serve."""
        raise NotImplementedError

    def _primary(self, db: int) -> tuple[str, int]:
        """Return the address at which the majority serves a database."""
        raise NotImplementedError

    def contents(self, db: int) -> str:
        """Return the keys and the jobs that the majority has in a database, as text."""
        with self._connect(*self._primary(db)) as connection:
            assert connection.call("SELECT", db) == b"OK"
            return contents(connection)

    def counts(self, db: int, client: str) -> list[int]:
        """Return how often each of a client's increments has taken effect."""
        with self._connect(*self._primary(db)) as connection:
            assert connection.call("SELECT", db) == b"OK"
            keys = connection.call("KEYS", f"*<{client}-*>")
            return [int(it) for it in connection.call("MGET", *keys)] if keys else []

    def _connect(self, host: str, port: int) -> Connection:
        context = ssl.create_default_context(cafile=self._tls["ca"])
        with socket_in(self.wan.namespace(WITNESS)) as sock:
            sock.settimeout(10)
            sock.connect((host, port))
            connection = Connection(context.wrap_socket(sock, server_hostname=host))
        connection.call("AUTH", self._admin_password)
        return connection

    def _call(self, host: str, port: int, *command: object) -> Any:
        with self._connect(host, port) as connection:
            if isinstance(reply := connection.call(*command), Exception):
                raise reply
            return reply


def _wait_until_ready(cluster: Cluster, dc: str) -> None:
    def is_ready() -> bool:
        code, text = pages.get(cluster, f"{dc}-1", "/ready")
        if code != 200:
            raise ConnectionError(text)
        return True

    wait_until(is_ready, f"{dc}-1 serves", step=0.25)


class Ringleader(System):
    """A node in each datacenter, and beside it a member of a replicated class."""

    #: Whether the queues' databases keep the default, and redeliver.
    redelivers = True

    def start(self) -> None:
        self._dbs = {db for name in self.clients if (db := CLIENTS[name].db)}
        self._clusters = [store := self._launch_store()]
        if "objects" in self.clients:
            self._clusters.append(self._launch_members())
        _wait_until_ready(store, WITNESS)
        password = "--password-file", self._secret_file(manual.USER, self.password)
        store.admin(f"{WITNESS}-1", "user", manual.USER, *password, "--", *manual.rules())
        for db in self._dbs:  # the first write creates a database
            with self._connect(*self._primary(db)) as connection:
                connection.call("SELECT", db)
                wait_until(lambda: connection.call("SET", "created", 1) == b"OK", f"database {db}")
        for client in map(CLIENTS.__getitem__, self.clients):
            if client.pops_jobs and not self.redelivers:
                store.admin(f"{WITNESS}-1", "set", "--db", str(client.db), "redeliver", "off")

    def _secret_file(self, name: str, secret: str) -> str:
        (path := self.directory / f"{name}.secret").touch(0o600)
        path.write_text(secret, encoding="ascii")
        return str(path)

    def _cluster(self, name: str, ports: dict[str, int], **settings: object) -> Cluster:
        settings |= {
            "name": name,
            "shards": 1,
            "leaders": self.leaders,
            "timing": {"election_ms": TIMEOUT_MS},
        }
        path = {"PYTHONPATH": f"{DRIVERS}"} if name == "members" else {}
        cluster = Cluster(self.directory / name, dict.fromkeys(DCS, 1), settings, self.wan, path)
        for node in cluster.nodes.values():
            vars(node).update(ports)
        cluster.write_config()
        return self.enter_context(cluster)

    def _launch_store(self) -> Cluster:
        store = self._cluster(
            manual.CLUSTER,
            {"port": manual.PORT, "http_port": manual.HTTP_PORT, "locks_port": manual.LOCKS_PORT},
            password_file=self._secret_file("default", self._admin_password),
            tls={key: str(path) for key, path in self._tls.items()}
            | {"clients": True, "peers": True},
            locks={},
        )
        store.launch()
        return store

    def _launch_members(self) -> Cluster:
        secret_file = self._secret_file("members", secret := new_secret())
        self.files["token.txt"] = client_token(secret)
        members = self._cluster("members", {"port": manual.OBJECTS_PORT})
        self._member_options = ["--class", "model:Orders", "--secret-file", secret_file]
        members.launch(options=self._member_options)
        return members

    def is_led_as_planned(self) -> bool:
        statuses = [pages.status(cluster, f"{WITNESS}-1") for cluster in self._clusters]
        store = statuses[0]
        groups = [store["locks"], *store["databases"], *(each["shards"][0] for each in statuses)]
        return {group["leader"] for group in groups} == {f"{self.leaders[0]}-1"}

    def client_list(self) -> str:
        return str(self._call(self.wan.host(WITNESS, 0), manual.PORT, "CLIENT", "LIST").decode())

    def has_distant_clients(self) -> bool:
        found = re.findall(r" laddr=(\S+):.* db=(\d+)", self.client_list())
        return any(int(db) and host != self.wan.host(HOME, 0) for host, db in found)

    def kill(self, dc: str) -> None:
        for cluster in self._clusters:
            cluster.kill(f"{dc}-1")

    def restart(self, dc: str) -> None:
        for cluster in self._clusters:
            assert cluster.stop(f"{dc}-1") == {f"{dc}-1": 0}
        self.start_again(dc)

    def start_again(self, dc: str) -> None:
        for is_members, cluster in enumerate(self._clusters):
            cluster.launch(f"{dc}-1", options=self._member_options if is_members else ())
            _wait_until_ready(cluster, dc)

    def _primary(self, db: int) -> tuple[str, int]:
        return self.wan.host(WITNESS, 0), manual.PORT


class Redis(System):
    """A server and a sentinel in each datacenter, and a Redis Cluster for the cluster client.

    All servers sync each write. The first primary refuses writes as soon as Redis can tell that no
    replica follows it. Its successor has no such limit, so it need not wait for a replica.
    """

    SERVER_PORT = 6380
    SERVER = ("appendonly yes", "appendfsync always", 'save ""', "repl-diskless-sync-delay 0")
    #: The lag is in whole seconds, and 0 would turn the check off.
    FIRST_PRIMARY = ("min-replicas-to-write 1", "min-replicas-max-lag 1")

    def start(self) -> None:
        self._processes: dict[tuple[str, str, int], subprocess.Popen[bytes]] = {}
        self._start_sentinels()
        if "cluster" in self.clients:
            self._start_cluster()
        wait_until(self._sentinels_know_all, "the sentinels know each other and both replicas")

    def _launch(
        self, dc: str, number: int, port: int, *lines: str, is_sentinel: bool = False
    ) -> None:
        host = self.wan.host(dc, number)
        (folder := self.directory / f"{host}-{port}").mkdir()
        # Redis has no locks, and counts ROLE and SENTINEL as dangerous.
        rules = [rule for rule in manual.rules() if not rule.startswith("locks=")]
        rules += [f">{self.password}", "+role", *["+sentinel"] * is_sentinel]
        config = [
            *(f"bind {host}", f"bind-source-addr {host}", "port 0", f"tls-port {port}"),
            *(f"tls-{key.replace('ca', 'ca-cert')}-file {path}" for key, path in self._tls.items()),
            *("tls-auth-clients no", "tls-replication yes", "tls-cluster yes"),
            *(f"{key} {self._admin_password}" for key in ("requirepass", "masterauth")),
            f"user {manual.USER} {' '.join(rules)}",
            *lines,
        ]
        (folder / "redis.conf").write_text("\n".join(config) + "\n", encoding="utf-8")
        self._run(dc, host, port, is_sentinel)

    def _run(self, dc: str, host: str, port: int, is_sentinel: bool) -> None:
        folder = self.directory / f"{host}-{port}"
        command = ["redis-server", "./redis.conf", *["--sentinel"] * is_sentinel]
        process = launch(command, folder / "log", {}, self.wan.namespace(dc))
        self.callback(kill, process)
        self._processes[dc, host, port] = process
        wait_until(lambda: self._call(host, port, "PING"), f"Redis listens: {folder}/log")

    def _start_sentinels(self) -> None:
        first, second = self.leaders
        primary = f"{self.wan.host(first, 0)} {self.SERVER_PORT}"
        self._launch(first, 0, self.SERVER_PORT, *self.SERVER, *self.FIRST_PRIMARY)
        for priority, dc in enumerate((second, WITNESS), 1):
            replica = f"replicaof {primary}", f"replica-priority {priority}"
            self._launch(dc, 0, self.SERVER_PORT, *self.SERVER, *replica)
        self._wait_for_replicas(self.wan.host(first, 0), self.SERVER_PORT, 2)
        for dc in DCS:
            # Sentinels that start a failover together split the vote, and retry seconds later. So
            # only one can reach its quorum, and the others are ready to agree when it asks them.
            quorum, down_after_ms = (2, TIMEOUT_MS) if dc == second else (3, TIMEOUT_MS // 2)
            settings = {
                "monitor": f"{primary} {quorum}",
                "auth-pass": self._admin_password,
                "down-after-milliseconds": down_after_ms,
            }
            lines = [f"sentinel {key} {manual.SERVICE} {value}" for key, value in settings.items()]
            self._launch(dc, 0, manual.PORT, *lines, is_sentinel=True)

    def _wait_for_replicas(self, host: str, port: int, count: int) -> None:
        wait_until(
            lambda: self._call(host, port, "INFO", "replication").count(b"state=online") == count,
            "the replicas follow",
        )

    def _sentinels_know_all(self) -> bool:
        for dc in DCS:
            state = self._call(self.wan.host(dc, 0), manual.PORT, "INFO", "sentinel")
            if b"slaves=2,sentinels=3" not in state:
                return False
        return True

    def _start_cluster(self) -> None:
        """Start three primaries. The first has the client's keys and a replica. The others vote."""
        first, second = self.leaders
        lines = *self.SERVER, "cluster-enabled yes", f"cluster-node-timeout {TIMEOUT_MS}"
        primary, replica = self.wan.host(first, 1), self.wan.host(second, 2)
        slots = {first: (0, 16381), second: (16382, 16382), WITNESS: (16383, 16383)}
        for epoch, (dc, own) in enumerate(slots.items(), 1):
            self._launch(dc, 1, manual.PORT, *lines, *self.FIRST_PRIMARY * (dc == first))
            self._call(self.wan.host(dc, 1), manual.PORT, "CLUSTER", "ADDSLOTSRANGE", *own)
            self._call(self.wan.host(dc, 1), manual.PORT, "CLUSTER", "SET-CONFIG-EPOCH", epoch)
        self._launch(second, 2, manual.PORT, *lines)
        hosts = [*self.hosts("cluster"), replica]
        for host in set(hosts) - {primary}:
            self._call(host, manual.PORT, "CLUSTER", "MEET", primary, manual.PORT)
        id = self._call(primary, manual.PORT, "CLUSTER", "MYID")
        wait_until(
            lambda: self._call(replica, manual.PORT, "CLUSTER", "REPLICATE", id), "the nodes meet"
        )
        self._wait_for_replicas(primary, manual.PORT, 1)

        def is_whole(host: str) -> bool:
            nodes = self._call(host, manual.PORT, "CLUSTER", "NODES")
            state = self._call(host, manual.PORT, "CLUSTER", "INFO")
            return b"slave" in nodes and b"cluster_state:ok" in state

        wait_until(lambda: all(map(is_whole, hosts)), "Redis Cluster is whole")

    def hosts(self, client: str) -> list[str]:
        return [self.wan.host(dc, int(client == "cluster")) for dc in DCS]

    def is_led_as_planned(self) -> bool:
        planned = {self.wan.host(self.leaders[0], number) for number in (0, 1)}
        return all(self._primary(CLIENTS[name].db or 0)[0] in planned for name in self.clients)

    def kill(self, dc: str) -> None:
        for key, process in self._processes.items():
            if key[0] == dc:
                kill(process)

    def restart(self, dc: str) -> None:
        for key in [key for key in self._processes if key[0] == dc]:
            self._hand_over(*key[1:])
            (process := self._processes[key]).terminate()
            process.wait(60)
            self._run(*key, is_sentinel="--sentinel" in process.args)
        self._wait_for_replicas(*self._primary(1), 2)
        if "cluster" in self.clients:
            self._wait_for_replicas(*self._primary(0), 1)

    def _hand_over(self, host: str, port: int) -> None:
        """Fail over from a server if it is a primary. Its writes pause, so that none is lost."""
        if (host, port) == self._primary(1):
            sentinels = [(self.wan.host(dc, 0), manual.PORT) for dc in DCS]
            self._call(host, port, "CLIENT", "PAUSE", 60_000, "WRITE")
            failover = partial(self._call, *sentinels[1], "SENTINEL", "FAILOVER", manual.SERVICE)
            wait_until(failover, "a sentinel begins the failover")
            asked = "SENTINEL", "GET-MASTER-ADDR-BY-NAME", manual.SERVICE
            wait_until(
                lambda: all(self._call(*it, *asked)[0].decode() != host for it in sentinels),
                "all sentinels name the successor",
            )
            with (self.directory / f"{host}-{port}/redis.conf").open("a", encoding="utf-8") as file:
                print("replicaof", *self._primary(1), "\nmin-replicas-to-write 0", file=file)
        elif "cluster" in self.clients and (host, port) == self._primary(0):
            replica = self._call(host, port, "ROLE")[2][0][0].decode()
            self._call(replica, port, "CLUSTER", "FAILOVER")
            wait_until(lambda: self._primary(0)[0] == replica, "the replica has taken over")

    def _primary(self, db: int) -> tuple[str, int]:
        if db:
            asked = "SENTINEL", "GET-MASTER-ADDR-BY-NAME", manual.SERVICE
            host, port = self._call(self.wan.host(WITNESS, 0), manual.PORT, *asked)
        else:
            slots = self._call(self.wan.host(WITNESS, 1), manual.PORT, "CLUSTER", "SLOTS")
            host, port, *_ = min(slots)[2]
        return host.decode(), int(port)


SYSTEMS = {"ringleader": Ringleader, "redis": Redis}
