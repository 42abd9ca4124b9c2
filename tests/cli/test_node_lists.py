"""Lists of nodes on the command line and in files, and text that is no UUID."""

import random
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest
from click.testing import Result

from ringleader import HashRing, Node
from ringleader.cli.files import lines
from ringleader.cli.rings.node_lists import parse_nodes, read_nodes
from ringleader.errors import NodeError, RingleaderError, WeightError

Run = Callable[..., Result]
Refused = Callable[..., str]
KEYS = "".join(f"user:{number}\n" for number in range(50)).encode()


@pytest.mark.parametrize(
    "text",
    [
        "a,b=2,c#1",
        "a b=2\tc#1",
        "a\nb=2\nc#1",
        "a,\nb=2,\nc#1,\n",
        "\ufeff# caches, new\r\n\r\n  a  # the oldest\r\nb=2, c#1\r\n",
    ],
)
def test_the_ways_to_write_a_list(text: str) -> None:
    assert parse_nodes(text) == [Node("a"), Node("b", 2), Node("c#1")]


def test_names_between_commas_may_have_spaces() -> None:
    assert parse_nodes("rack 1,rack #2") == [Node("rack 1"), Node("rack #2")]


@pytest.mark.parametrize(
    "text", ["a 600", "a weight=2", "a = 2", "a 600\nb 300", "- a\n- b", '["a","b"]', "# none\n"]
)
def test_an_unclear_list_is_refused(text: str) -> None:
    with pytest.raises(NodeError):
        parse_nodes(text)


@pytest.mark.parametrize(
    "text",
    [
        "name,weight\na,1\nb,0.5\n",
        '"Server","Weight"\r\n"a","1"\r\n"b","0,5"\r\n,\r\n',
        "Weight;Host;\n1;a;\n;;\n0,50;b;\n",
        "\tnode\tweight\n\ta\t1\n\tb\t.5 # new\n",
        "# servers\nname, weight\na, 1.000\nb, 5e-1\n",
        '"a"\n"b=0.5"\n',
        "a,,\nb=0.5,,\n",
    ],
)
def test_what_spreadsheets_write(text: str) -> None:
    assert parse_nodes(text) == [Node("a"), Node("b", 0.5)]


@pytest.mark.parametrize(
    "names",
    [
        *("1,2,3", "1\n2", "a,b", "a,b,\nc,d", "server", "server,b", "a\nserver\nb[1]"),
        *("[::1]:6379\n[fe80::1]\nfe80::", "[::1]:6379/0\n[fe80::1%br-0]", "[eu]a\n{eu}b"),
    ],
)
def test_unusual_names_are_still_names(names: str) -> None:
    nodes = parse_nodes(names + "\n", is_file=True)
    assert [node.name for node in nodes] == names.replace(",", " ").split()


@pytest.mark.parametrize("names", ["a,b\nc,d", "server\nb"])
def test_only_a_file_is_suspected_of_being_a_table(names: str, tmp_path: Path) -> None:
    assert [node.name for node in parse_nodes(names)] == names.replace(",", " ").split()
    (tmp_path / "servers").write_text(names, "utf-8")
    with pytest.raises(NodeError, match="line 1: "):
        read_nodes(str(tmp_path / "servers"))


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ("a,1\nb,2", 1),
        ("a\nb,2", 2),
        ("1,1\n2,2", 1),
        ("a;1", 1),
        ("a\t1", 1),
        ("a,weight=2", 1),
        ("# zones\na,eu\nb,us", 2),
        ("a,eu\nb,", 1),
        ("Server\na\nb", 1),
        ("name,zone\na,eu", 1),
        ("name,weight,zone\na,1,eu", 1),
        ("Caches\nname,weight\na,1", 1),
        ("name,weight\na,1\nb", 3),
        ("ticket,name,weight\n#4711,a,1\n,b,1", 2),
        ("weight,why,name\n1,old,a # gone", 2),
        ("why,name,weight\nold,#a,1\n,b,1", 2),
        ("Cache,IP,Weight\na,10.0.0.1,1", 1),
        ("Redis node,Shard,Weight\na,1,1", 1),
        ("name,weight\na,1,5", 2),
        ("name,weight\na,1\nname,weight", 3),
        ("name,weight\na,1\nTotal,1", 3),
        ("name;weight\na;1.000", 2),
        ('name,weight\na,"1,000"', 2),
        ("a\n\n[web]\nb", 3),
        ("[web:children]\nb", 1),
        ("[[servers]]\nb", 1),
        ("[a, b]", 1),
        ("caches:\n  a", 1),
        ("---\na", 1),
        ("a\nb\0", 2),
        ("'a'\n'b'", 1),
        ("a\n\u201cb\u201d", 2),
        ('a\n"b', 2),
    ],
)
def test_a_line_that_would_invent_a_node_is_named(text: str, line: int) -> None:
    with pytest.raises((NodeError, WeightError), match=f"^line {line}: "):
        parse_nodes(text + "\n", is_file=True)


@pytest.mark.ci("100000")
@pytest.mark.parametrize("count", [10, 1000, 100_000])
def test_a_table_of_any_length(count: int) -> None:
    rows = "".join(f"cache-{number},{number % 3}\n" for number in range(count))
    nodes = parse_nodes("name,weight\n" + rows)
    assert (len(nodes), nodes[-2]) == (count, Node(f"cache-{count - 2}", (count - 2) % 3))


def test_random_text_gives_nodes_on_single_lines_or_an_error() -> None:
    rng = random.Random(1)
    for _ in range(3000):
        text = "".join(rng.choices([*'ab1.,;=# \t\r\n["\0é\ufeff', "weight"], k=rng.randrange(12)))
        text = rng.choice(["", "name,weight\n", "weight;name\n"]) + text
        with suppress(RingleaderError):
            nodes = parse_nodes(text, is_file=rng.random() < 0.5)
            assert all(set(node.name).isdisjoint(",\r\n") for node in nodes)


@pytest.mark.ci("utf-8")
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_file_of_nodes(run: Run, encoding: str) -> None:
    Path("servers.txt").write_text("é\nb=2\n", encoding)
    from_file = run("assign", "-", "--nodes-file", "servers.txt", "-o", "-", input=KEYS)
    assert from_file.exit_code == 0
    assert from_file.stdout == run("assign", "-", "--nodes", "é,b=2", "-o", "-", input=KEYS).stdout


def test_mistakes_with_files(refused: Refused) -> None:
    Path("servers.txt").write_bytes(b"a\nb 600\n")
    Path("latin.txt").write_bytes(b"\xe9\n")
    for options, said in (
        ("--nodes servers.txt", "--nodes-file servers.txt"),
        ("--nodes-file servers.txt", "servers.txt: line 2: 'b 600' has several words"),
        ("--nodes-file latin.txt", "not text in UTF-8"),
        ("--nodes-file absent.txt", "absent.txt"),
        ("--nodes-file servers.txt --nodes a", "either"),
    ):
        assert said in refused("assign", "-", *options.split(), input=KEYS)


@pytest.mark.parametrize("form", ["lines", "lines without pyarrow", "csv"])
def test_text_of_16_bytes_is_no_uuid(
    run: Run, refused: Refused, form: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if "without" in form:
        monkeypatch.setattr(lines, "find_spec", lambda name: None)
    head, options = (b"id\n", ["--column", "id"]) if form == "csv" else (b"", [])
    command, good = (
        ("assign", "-", "--nodes", "a,b", "--uuids", "text", *options),
        b"f" * 32 + b"\n",
    )
    assert run(*command, "-o", "-", input=head + good).exit_code == 0
    assert "'unknown-customer'" in refused(*command, input=head + good + b"unknown-customer\n")


@pytest.mark.parametrize(
    ("name", "cause"),
    [
        ("a;b;c", "U+003B (semicolon)"),
        ("a\uff0cb", "U+FF0C (fullwidth comma)"),
        ("a\u3001b", "U+3001 (ideographic comma)"),
        ("rack\u00a01", "U+00A0 (no-break space)"),
        ("a\u200eb", "U+200E (left-to-right mark)"),
        ("cafe\u0301", "decomposed accents"),
    ],
)
def test_a_doubtful_name_keeps_its_keys_and_gets_a_note(run: Run, name: str, cause: str) -> None:
    Path("servers.txt").write_text(f"{name},z\n", encoding="utf-8")
    Path("ring.toml").write_text(f'[[node]]\nname = "{name}"\n[[node]]\nname = "z"', "utf-8")
    ring = HashRing([name, "z"])
    wanted = [f"{key},{ring[key]}" for key in KEYS.decode().split()]
    sources = [("--nodes", f"{name},z"), ("--ring", "ring.toml"), ("--nodes-file", "servers.txt")]
    for source in sources[: 2 if ";" in name else 3]:  # a file with semicolons is refused
        done = run("assign", "-", *source, "-o", "-", input=KEYS)
        assert done.stdout.splitlines()[1:] == wanted
        assert done.stderr.count(cause) == 1
    assert cause in run("ring", "show", "ring.toml").stderr


def test_ordinary_names_get_no_note(run: Run) -> None:
    names = "caf\u00e9,rack 1,\u7f13\u5b58-1,[::1]:80,10.0.0.1:11211"
    assert "Note" not in run("assign", "-", "--nodes", names, input=KEYS).stderr


@pytest.mark.parametrize(
    ("text", "noted"),
    [
        ("sep=,\nname,weight\na,1\nb,2\n", ""),
        ("sep=|\r\n Server |WEIGHT\r\na|1\r\nb|2\r\n", ""),
        ("Remarks;Name;Weight\nold;a;1\n;b;2\n;;\n", "these columns were ignored: 'Remarks'."),
        (
            'name,weight,Why\na,1,"old, see #12"\n#c,1,gone\nb,2,\n',
            "these columns were ignored: 'Why'.",
        ),
        ("Why,name,weight\n# new\nsee #12,a,1\n,b,2\n", "these columns were ignored: 'Why'."),
    ],
)
def test_tables_as_spreadsheets_save_them(text: str, noted: str) -> None:
    notes: list[str] = []
    assert parse_nodes(text, is_file=True, note=notes.append) == [Node("a"), Node("b", 2)]
    assert "".join(notes) == noted


@pytest.mark.parametrize(
    ("header", "ending"), [("host,weight,note", "one `weight`"), ("name,weight,zone", "--ring")]
)
def test_only_a_header_with_settings_is_sent_to_a_ring_file(header: str, ending: str) -> None:
    with pytest.raises(NodeError, match=f"{ending}$"):
        parse_nodes(f"{header}\na,1,x\n", is_file=True)


def test_a_title_is_named_and_a_total_gets_a_note(run: Run) -> None:
    with pytest.raises(NodeError, match=r"'Our fleet' looks like a title, .* header is line 3"):
        parse_nodes("Our fleet,\n\nname,weight\na,1\n", is_file=True)
    Path("nodes.txt").write_text("sep=5\nTotal\n", "utf-8")
    assert read_nodes("nodes.txt") == [Node("sep", 5), Node("Total")]
    result = run("assign", "-", "--nodes-file", "nodes.txt", input=KEYS)
    assert "nodes.txt: 'Total' was taken as a node" in result.stderr
