"""A link to a page of a released manual still leads to a page."""

from __future__ import annotations

import posixpath
import runpy
import tomllib
from pathlib import Path

DOCS = Path(__file__).parent.parent / "docs"
REDIRECTS: dict[str, str] = tomllib.loads((DOCS / "redirects.toml").read_text(encoding="utf-8"))

#: The pages of commits 7056923, dddec4b and 0535a34e. Add to this list, and never remove from it.
RELEASED = """
api architecture availability balanced choosing commands concepts consensus design/datacenters
design/elastic design/locks design/lookups design/node design/objects design/overview design/paxos
design/queues design/raft design/repair design/simulator design/transactions formats
formats/cluster-map formats/locks formats/log formats/mapped formats/object-clients formats/objects
formats/placement formats/saved formats/wire glossary howto/addresses howto/availability
howto/backup howto/benchmarks howto/choose howto/clients howto/compiled howto/console
howto/containers howto/datacenters howto/driver howto/engines howto/files howto/grow howto/health
howto/locks howto/members howto/move-data howto/objects howto/pysyncobj howto/queues
howto/redis-clients howto/replicas howto/router howto/switch howto/test index install movement
mutations node operations paxos performance raft-vs-paxos reference/algorithms reference/api
reference/api/availability reference/api/compat reference/api/consensus reference/api/engines
reference/api/errors reference/api/hashing reference/api/keys reference/api/live reference/api/locks
reference/api/locks-aio reference/api/paxos reference/api/placement reference/api/raft
reference/api/replicated reference/api/sim reference/api/storage reference/assign reference/c-api
reference/cli reference/cluster-file reference/commands reference/environment reference/health
reference/locks reference/moves reference/objects reference/queues simulator start/cluster
start/consensus start/ring troubleshooting upgrade when-to-use
"""


def exists(page: str) -> bool:
    return (DOCS / f"{page}.md").is_file()


def destination(page: str) -> str:
    """The page at which a browser ends up."""
    seen = set()
    while page in REDIRECTS:
        assert page not in seen, f"{page} redirects to itself"
        seen.add(page)
        page = REDIRECTS[page]
    return page


def test_every_old_address_leads_to_a_page() -> None:
    lost = [page for page in [*RELEASED.split(), *REDIRECTS] if not exists(destination(page))]
    assert lost == [], "add a row to docs/redirects.toml"


def test_no_redirect_overwrites_a_page() -> None:
    assert [page for page in REDIRECTS if exists(page)] == []


def test_redirects_work_wherever_the_manual_is_served() -> None:
    built = runpy.run_path(str(DOCS / "conf.py"))["redirects"]
    for old, new in REDIRECTS.items():
        reached = posixpath.normpath(posixpath.join("/manual", posixpath.dirname(old), built[old]))
        assert reached == f"/manual/{new}.html"
