"""The console behind a real nginx, with the configuration of the manual."""

import base64
import http.client
import re
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from cluster.browser import chromium
from cluster.processes import ROOT, Cluster, wait_until
from support.needs import needs
from support.ports import free_ports

pytestmark = pytest.mark.soak

LOGIN = {"Authorization": f"Basic {base64.b64encode(b'ann:pw').decode()}"}
PASSWORD = "sésame 100%"


def listens(port: int) -> bool:
    with socket.socket() as sock:
        return sock.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def nginx(folder: Path, cluster: Cluster) -> Iterator[int]:
    """Yield the port of an nginx with the manual's location, and two with fewer headers."""
    needs("nginx")
    (port,), node = free_ports(1), f"127.0.0.1:{cluster.nodes['eu-1'].http_port}"
    page = (ROOT / "docs/reference/security.md").read_text(encoding="utf-8")
    (manual,) = re.findall(r"```nginx\n(.*?)```", page, re.DOTALL)
    manual = manual.replace("127.0.0.1:7200", node).replace("/etc/nginx", str(folder))
    (folder / "ringleader.htpasswd").write_text("ann:{PLAIN}pw\n", encoding="utf-8")
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    config = f"""
        daemon off; master_process off; pid nginx.pid; events {{}}
        http {{
            access_log off; {" ".join(f"{kind}_temp_path temp;" for kind in kinds)}
            charset utf-8; charset_types application/json;
            server {{
                listen 127.0.0.1:{port}; large_client_header_buffers 4 16k;
                {manual}
                location /bare/ {{ proxy_pass http://{node}/; proxy_http_version 1.0;
                    proxy_set_header Connection close; }}
                location /real/ {{ proxy_pass http://{node}/; proxy_http_version 1.1;
                    proxy_set_header X-Real-IP $remote_addr; }}
            }}
        }}"""
    (folder / "nginx.conf").write_text(config, encoding="utf-8")
    command = ["nginx", "-p", str(folder), "-c", "nginx.conf", "-e", "error.log"]
    with subprocess.Popen(command) as process:
        try:
            wait_until(lambda: listens(port), "nginx listens")
            yield port
        finally:
            process.terminate()


def code(port: int, prefix: str, headers: dict[str, str], method: str = "GET") -> int:
    """The status of a request for a key."""
    connection = http.client.HTTPConnection("127.0.0.1", port, 30)
    try:
        headers = {"Ringleader-Query": "key=k", **headers}
        connection.request(method, f"{prefix}/console/key", None, headers)
        return connection.getresponse().status
    finally:
        connection.close()


def test_keys_are_shown_for_the_password(tmp_path: Path) -> None:
    settings, environment = {"password_env": "PASSWORD"}, {"PASSWORD": PASSWORD}
    with (
        Cluster(tmp_path / "c", {"eu": 1}, settings, environment=environment) as cluster,
        nginx(tmp_path, cluster) as port,
        chromium(tmp_path / "profile") as browser,
    ):
        cluster.launch()
        named = LOGIN | {"Host": "console.example"}
        right = named | {"Ringleader-Password": "s%C3%A9same%20100%25"}
        wait_until(lambda: code(port, "/ringleader", right) == 200, "the node serves", 30, 0.2)
        assert [code(port, "/ringleader", it) for it in ({}, named)] == [401, 403]
        assert code(port, "/ringleader", right, "OPTIONS") == 405  # no other site may send headers

        url = f"127.0.0.1:{port}/ringleader/"
        for name in "abc":
            cookie = {"name": name, "value": "x" * 4000, "url": f"http://{url}"}
            browser.driver.execute_cdp_cmd("Network.setCookie", cookie)
        browser.driver.get(f"http://ann:pw@{url}#key")
        browser.enter("password", PASSWORD)
        browser.enter("key-name", "k")
        browser.sees("k does not exist")
        browser.sees("Served by eu-1", "#source")
        cluster.kill()
        browser.sees("eu-1, which served this page, does not answer", "#headline")


def test_a_proxy_is_not_local(tmp_path: Path) -> None:
    with Cluster(tmp_path / "c", {"eu": 1}) as cluster, nginx(tmp_path, cluster) as port:
        cluster.start()
        assert code(cluster.nodes["eu-1"].http_port, "", {}) == 200
        assert [code(port, it, LOGIN) for it in ("/ringleader", "/bare", "/real")] == [403] * 3
