"""`ringleader assign` on tables as spreadsheets, databases and colleagues save them."""

import bz2
import csv
import datetime
import gzip
import io
import lzma
import random
import re
import uuid
import zipfile
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import Result

from ringleader import HashRing, Node, Replicas, limits
from ringleader.cli.files.paths import Input
from ringleader.cli.files.reading import ReadOptions
from ringleader.cli.files.source import read_batches
from ringleader.errors import FormatError, RingleaderError
from ringleader.placement import KetamaRing, load_locator
from ringleader.runtime.config.parse import load_config

Run = Callable[..., Result]
Refused = Callable[..., str]
RING = HashRing(list("abcdefghijk"))
ASSIGN = ("assign", "--nodes", ",".join(RING.names))
KEYS = ["Köln", "007", "5 €"]
TEXT = "n,id\n1,Köln\n2,007\n3,5 €\n"
CSV = TEXT.encode()
JSON = "".join(f'{{"id": "{key}"}}\n' for key in KEYS).encode()


def placed(run: Run, args: str, input: bytes | None = None) -> list[list[str]]:
    result = run(*ASSIGN, *args.split(), "-o", "-", input=input)
    assert result.exit_code == 0, result.output
    return list(csv.reader(io.StringIO(result.stdout_bytes.decode(), newline="")))[1:]


def expected(keys: list[Any]) -> list[list[str]]:
    return [[str(key), RING[key]] for key in keys]


def parquet(keys: Any) -> bytes:
    pq.write_table(pa.table({"id": keys}), out := io.BytesIO())
    return out.getvalue()


def ipc(new: Any) -> bytes:
    table = pa.table({"id": KEYS})
    with new(out := io.BytesIO(), table.schema) as writer:
        writer.write_table(table)
    return out.getvalue()


def zstd(data: bytes) -> bytes:
    return pa.compress(data, "zstd", asbytes=True)


def keys_in(data: bytes) -> list[Any]:
    batches = read_batches(
        [Input("-", {})], ReadOptions(column="id", spaces="keep", repeats="keep"), io.BytesIO(data)
    )
    return [key for batch in batches for key in batch.keys.to_pylist()]


SAVED = {
    "semicolon.csv": CSV.replace(b",", b";").replace(b"n;", b"a,b,c;"),
    "pipe.csv": CSV.replace(b",", b"|"),
    "tab.tsv": CSV.replace(b",", b"\t"),
    "declared.csv": b"sep=:\r\n" + CSV.replace(b",", b":"),
    "spaces.csv": CSV.replace(b"\n", b"\n  \n"),
    "mac.csv": CSV.replace(b"\n", b"\r"),
    "excel.txt": TEXT.replace(",", "\t").encode("utf-16"),
    "big-endian.csv": f"\ufeff{TEXT}".encode("utf-16-be"),
    "utf32.csv": TEXT.encode("utf-32"),
    "windows.csv --encoding windows-1252": TEXT.encode("cp1252"),
    "title.csv --skip-lines 1": b'"Title\n\n' + CSV,
    "odd.dat --separator ^": CSV.replace(b",", b"^"),
    "gzip.csv": gzip.compress(CSV[:9]) + gzip.compress(CSV[9:]),
    "k.csv.zst": zstd(CSV[:9]) + zstd(CSV[9:]),
    "k.csv.bz2": bz2.compress(CSV),
    "k.csv.xz": lzma.compress(CSV),
    "parts.csv.bz2": bz2.compress(CSV[:5]) + bz2.compress(CSV[5:]),
    "padded.csv.xz": lzma.compress(CSV[:5]) + bytes(20_000) + lzma.compress(CSV[5:]) + bytes(4),
    "k.jsonl": b"\xef\xbb\xbf" + JSON,
    "k.feather": ipc(pa.ipc.new_file),
    "stream": ipc(pa.ipc.new_stream),
    "k.parquet.gz": gzip.compress(parquet(KEYS)),
}


@pytest.mark.ci
@pytest.mark.daily(every=7)
@pytest.mark.parametrize("args", SAVED)
def test_one_table_however_it_is_saved(run: Run, args: str) -> None:
    name, _, options = args.partition(" ")
    Path(name).write_bytes(SAVED[args])
    assert placed(run, f"{args} --column id") == expected(KEYS)
    assert placed(run, f"- {options} --column id", SAVED[args]) == expected(KEYS)


@pytest.mark.parametrize("first", ["PAR1", "ARROW1", "BZh9", "sep=;", '{"id": 1}', "a,b"])
def test_lines_stay_lines(run: Run, first: str) -> None:
    text = f"{first}\r\nb\r\n"
    for data in (text.encode(), text.encode("utf-16"), gzip.compress(text.encode())):
        assert placed(run, "-", data) == expected([first, "b"])


REFUSED = {
    "line 3: a quote": b'id,n\n1,a\n2,"b\n3,c\n',
    "line 2: a quote": b'id,n\n1,"a\n2,b\n3,"c"\n',
    "line 1: a quote": b'id,"n\n1,a\n',
    "line 5 has 3 cells": b'id,n\r\n1,"a\r\n,b"\r\n\r\n2,b,c\r\n',
    "column 'id', row 2 (line 4) is empty: --nulls": b"id,n\n1,a\n\n,b\n",
    "(line 2) is not valid UTF-8: name the file's encoding": TEXT.encode("cp1252"),
    "--encoding utf-16-le": TEXT.encode("utf-16-le"),
    "has a NUL": TEXT.encode("utf-16-be"),
    "line 4 is not valid utf-16": TEXT.encode("utf-16")[:-1],
    "--skip-lines 2": b"Title\n\n" + CSV,
    "'Our users' looks like a title: if the header is line 3": b"Our users,\n,\nn,ID\n1,2\n",
    "'ID' looks like a title: if the header is line 2": b"ID,\nid,n\n1,2\n",
    "'ID ACME' looks like a title: if the header is line 2": b"ID,ACME\nid,n\n1,2\n",
    "use --skip-lines 1, and otherwise --column 'Id'": b"Report,Id,2026\nn;ID\n1;2\n",
    "(line 3): the key ' b' has spaces around it": b"n,id\n1,a\n2, b\n",
    "--spaces strip removes them": "id ,n\na\u00a0,1\n".encode(),
    "line 1: the key ' a' has spaces around it": b'{" id": " a"}\n',
    "the first row is empty: if the header is line 2": b'"",""\nid,n\n1,2\n',
    "if these are wrong, see --separator": b"name,type\nfoo,ID\n",
    "write one of 'Id', 'ID ' exactly": b"Id;ID \n1;2\n",
    "column 'id', row 3 (line 4) is empty": b"id,n\n,\n1,a\n,b\n",
    "damaged gzip": gzip.compress(CSV)[:-9],
    "damaged bz2": bz2.compress(CSV) + bz2.compress(CSV).replace(b"1AY", b"1AX"),
    "damaged lzma": lzma.compress(CSV)[:-3],
    "--no-quotes": b'id\tn\n"Big" Joe\t1\n',
    "--nulls empty": b"id,node\n,a\n",
    "damaged zstd": zstd(CSV)[:-3],
    "line 4 is not one JSON object": JSON + b'{"id": "cut',
    "line 4 mixes numbers and text": JSON + b'{"id": 1}',
    "line 4 is empty": JSON + b"{}",
    "no column 'id'": b'{"n": 1}',
    "struct: choose a field with --column: 'id.n'": parquet([{"n": 1}]),
    "is a list": parquet([[1]]),
    "--key-type int": parquet([Decimal(1)]),
}


@pytest.mark.parametrize("words", REFUSED)
def test_a_refusal_names_place_and_remedy(refused: Refused, words: str) -> None:
    Path("k").write_bytes(REFUSED[words])
    told = refused(*ASSIGN, "k", "--column", "id", "-o", "o.csv")
    assert told.startswith("Error: k: ")
    assert words in told


NOTED = {
    "--key-type text": ("k.parquet", parquet([1])),
    "line 2: the quotes": ("k.csv", b'id\n"Big" Joe\n'),
    "blank rows": ("k.csv", b"id\n1\n\n2\n"),
    "row 2 (line 3): 'Total' was placed": ("k.csv", b"id\n1\nTotal\n\n"),
    "line 2: 'SUM:' was placed": ("k.txt", b"1\nSUM:\n"),
}


@pytest.mark.parametrize("words", NOTED)
def test_what_may_surprise_gets_a_note(run: Run, words: str) -> None:
    name, data = NOTED[words]
    Path(name).write_bytes(data)
    result = run(*ASSIGN, name, *["--column=id"] * name.endswith("csv"))
    assert result.exit_code == 0
    assert words in result.stderr


@pytest.mark.parametrize(
    ("args", "data", "keys"),
    [
        ("--column id", b"n; ID \n1;a\n", ["a"]),
        ("--column ID", b"ID,type\na,id\n", ["a"]),
        ("--column id", b"ID, n\na, 1\n", ["a"]),
        ("--column id --spaces keep", b"n, ID\n1, a\n", [" a"]),
        ("--column id", b'n, id\n1, a\n", ",  "b, c"\n3,d\n', ["a", "b, c", "d"]),
        ("--column id", b"n; id\n1;   a\n", ["a"]),
        ("--column 2 --no-header", b"1, a\n2, b\n", ["a", "b"]),
        ("--column email", b"Email,Channel\na,sms\nb,email\n", ["a", "b"]),
        ("--column email", b",Email,Channel\n0,a,sms\n1,b,email\n", ["a", "b"]),
        ("--column id", b"id,n\nid,1\n", ["id"]),
        ("--column id", JSON + b"\xef\xbb\xbf" + JSON, KEYS * 2),
        ("--column id", "n,id \n1,à\n".encode(), ["à"]),
        ("--column id", b"\t\nid\tn\na\t1\n", ["a"]),
        ("--column id", b"ID,id\na,b\n", ["b"]),
        ("--column id", b'{"ID": "a"}\n', ["a"]),
        ("--column id --nulls skip", b'{"ID": "a"}\n{"id": "b"}\n', ["b"]),
        ("--column ID", parquet(["a"]), ["a"]),
        ("--column id", b",\nid,n\n,\na,1\n,\n,\n", ["a"]),
        ("--column id --nulls empty", b"id,n\na,1\n,\n", ["a", ""]),
        ("--column id --nulls empty", b"id,n\n,1\n\na,2\n", ["", "a"]),
        ("--column id", b'id,n\n1,"a\nb" \n2,c\n', ["1", "2"]),
        ("--separator , --column a|b", b"a|b\n1|2\n", ["1|2"]),
        ("--key-type bytes", b"\xef\xbb\xbfa\rb", ["a\rb"]),  # only the mark goes
    ],
)
def test_an_option_gives_the_former_keys(run: Run, args: str, data: bytes, keys: list[str]) -> None:
    assert placed(run, f"- {args}", data) == expected(keys)


def test_quotes_as_plain_characters(run: Run) -> None:
    keys = ['"Big" Joe', '"a', 'b"', '""']
    text = '"n\tid\n' + "".join(f"1\t{key}\n" for key in keys)
    assert placed(run, "- --column id --no-quotes", text.encode()) == expected(keys)


def test_a_blank_line_changes_no_other_row() -> None:
    assert keys_in(b"id\tn\n \t\n  \na\t1\n") == [" ", "a"]


def test_without_a_header_no_separator_is_guessed(refused: Refused) -> None:
    told = refused(*ASSIGN, "-", "--no-header", "--column", "1", input=b"a;1,5\n")
    assert "--separator ';'" in told


@pytest.mark.parametrize("module", [bz2, lzma])
def test_compressed_parts_larger_than_a_read(module: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FILE_BLOCK_BYTES", 5000)
    keys = [str(number**5) for number in range(5000)]
    part = module.compress("".join(f"{key}\n" for key in keys).encode())
    assert keys_in(module.compress(b"id\n") + part + module.compress(b"") + part) == keys * 2


MARK = "\ufeff".encode()
#: A file, the options that it is refused with, and the keys that each advice gives.
AMBIGUOUS = [
    (b"a\n b\xc2\xa0\n", "", {"--spaces strip": ["a", "b"], "--spaces keep": ["a", " b\xa0"]}),
    (b"id\na\n", "--format csv", {"--column id": ["a"], "--no-header": ["id", "a"]}),
    (b"n,k\n1,a\n", "", {"--format lines": ["n,k", "1,a"]}),
    (b"Email,by\na,email\n", "--column email", {"--column Email": ["a"]}),
    (b"K\xf6ln\n", "", {"--encoding windows-1252": ["Köln"]}),
    ("a\nb\n".encode("utf-16-le"), "", {"--encoding utf-16-le": ["a", "b"]}),
    (b"7.0\n", "", {"--key-type text": ["7"], "--key-type int": [7], "--key-type bytes": ["7.0"]}),
    (b"id,n\na,1\nid,n\nb,2\n", "--column id", {"--repeats skip": ["a", "b"]}),
    (b"id\na\nid\n", "--column id", {"--repeats skip": ["a"], "--repeats keep": ["a", "id"]}),
    (b",id\n0,a\n,id\n", "--column id", {"--repeats skip": ["a"]}),
    ((MARK + b'"id",n\n"a",1\n') * 2, "--column id", {"--repeats skip": ["a", "a"]}),
    ("n, id\n1, a\n".encode("utf-16") * 2, "--column id", {"--repeats skip": ["a", "a"]}),
    ((MARK + b"a\n") * 2, "", {"--repeats skip": ["a", "a"], "--repeats keep": ["a", "\ufeffa"]}),
    ((MARK + b"a") * 2, "", {"--repeats skip": ["a", "a"]}),
    (b"id\na\nid\nb\n", "--skip-lines 1", {"--repeats skip": ["a", "b"]}),
]


@pytest.mark.parametrize("block_bytes", [17, 1000])
@pytest.mark.parametrize(("data", "args", "advice"), AMBIGUOUS, ids=range(len(AMBIGUOUS)))
def test_what_is_ambiguous_is_refused_with_options_that_work(
    run, refused, monkeypatch, data, args, advice, block_bytes
):
    monkeypatch.setattr(limits, "FILE_BLOCK_BYTES", block_bytes)
    told = refused(*ASSIGN, "-", *args.split(), "-o", "o.csv", input=data)
    for option, keys in advice.items():
        assert option in told.replace("'", "")
        assert placed(run, f"- {args} {option}", data) == expected(keys)


def test_a_header_that_a_sheet_repeats(run: Run, refused: Refused) -> None:
    book = pytest.importorskip("openpyxl").Workbook()
    for row in (["id", "n"], ["a", 1], ["id", "n"], ["id", 2]):
        book.active.append(row)
    book.save("k.xlsx")
    assert "row 3 has the header again" in refused(*ASSIGN, "k.xlsx", "--column=id")
    assert placed(run, "k.xlsx --column id --repeats skip") == expected(["a", "id"])


def test_another_extension_type_needs_a_key_type(run: Run, refused: Refused) -> None:
    data = parquet(pa.array(["1"], pa.json_()))
    assert "--key-type" in refused(*ASSIGN, "-", input=data)
    assert placed(run, "- --key-type text", data) == expected(["1"])


def test_replicas_in_several_zones_need_a_spread(run: Run, refused: Refused) -> None:
    ring = HashRing(Node(name, dc=name[0]) for name in ("a1", "a2", "b1", "b2"))
    Path("r").write_bytes(ring.to_bytes())
    args = ("assign", "-", "--ring", "r", "--replicas", "2", "-o", "-")
    assert "--spread" in run(*args, input=b"k\n").stderr
    nodes = run(*args, "--spread", "dc", input=b"k\n").stdout.split()[1].split(",")[1:]
    assert nodes == ring.get_nodes("k", Replicas(2, "dc"))


@pytest.mark.parametrize("option", ["--ring", "--nodes-file"])
@pytest.mark.parametrize("start", [b"", HashRing().to_bytes()], ids=["text", "saved"])
def test_a_huge_file_of_nodes_is_refused_unread(run: Run, option: str, start: bytes) -> None:
    with open("huge", "wb") as file:
        file.write(start)
        file.truncate(3 * 2**30)
    assert "at most" in run("assign", "-", option, "huge").stderr
    Path("huge").unlink()


def test_a_number_in_a_folder_name_gets_a_note(run: Run) -> None:
    Path("day=7").mkdir()
    Path("day=7/k.csv").write_bytes(CSV)
    assert "--key-type int" in run(*ASSIGN, "day=7", "--column", "day").stderr


def test_numbers_on_the_ring_of_another_system(run: Run) -> None:
    Path("k.parquet").write_bytes(parquet([7]))
    Path("k.csv").write_text("id\n7\n", encoding="utf-8")
    Path("r").write_bytes(KetamaRing(RING.names, flavor="libketama").to_bytes())
    assert "--key-type text agrees" in run("assign", "--ring", "r", "k.parquet").stderr
    ring = KetamaRing(RING.names, flavor="libketama", int_keys="text")
    Path("r").write_bytes(ring.to_bytes())
    result = run("assign", "--ring", "r", "k.parquet", "k.csv", "--column=id", "-o", "-")
    assert result.stdout.split()[1:] == [f"7,{ring['7']}"] * 2
    assert "Note" not in result.stderr


def test_the_error_of_a_formula_is_no_key(run: Run, refused: Refused) -> None:
    book = pytest.importorskip("openpyxl").Workbook()
    for cell in ("id", "#N/A", "a"):
        book.active.append([cell])
    book.save("k.xlsx")
    assert "row 2 is the error #N/A" in refused(*ASSIGN, "k.xlsx", "--column=id")
    rows = placed(run, "k.xlsx --column id --nulls keep --keep-columns")
    assert rows == [["#N/A", ""], *expected(["a"])]


def test_only_a_header_or_none(run: Run) -> None:
    assert placed(run, "- --column id", b"id,n") == []
    assert placed(run, "- --column 2 --no-header", CSV) == expected(["id", *KEYS])


@pytest.mark.ci
def test_csv_cut_anywhere_gives_its_cells(monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(1)
    letters = ["a", '"', ",", "\r\n", "\n", "\r", "\ufeff"]
    for _ in range(300):
        monkeypatch.setattr(limits, "FILE_BLOCK_BYTES", rng.randint(1, 40))
        end = rng.choice(["\n", "\r\n", "\r"])
        keys = ["".join(rng.choices(letters, k=rng.randint(0, 5))) for _ in range(6)]
        text = f"id,n{end}"
        for key in keys:
            bare = key and key[0] != '"' and not set(key).intersection(",\r\n")
            text += (key if bare else '"' + key.replace('"', '""') + '"') + f",x{end}"
        assert keys_in(text.encode()) == keys
        with pytest.raises(FormatError, match=f"line {len(text.splitlines()) + 1}: a quote"):
            keys_in(f'{text}k,"x{end}k,x{end}'.encode())


def test_a_quoted_line_end_on_the_border_of_a_real_block() -> None:
    filler = "x" * (limits.FILE_BLOCK_BYTES - len('id\n\n"a\r'))
    assert keys_in(f'id\n{filler}\n"a\r\nb"\n'.encode())[1:] == ["a\r\nb"]


@pytest.mark.ci
def test_noise_is_read_as_python_reads_it_or_refused() -> None:
    rng, read = random.Random(2), 0
    for _ in range(1500):
        text = "id,n\n" + "".join(rng.choices(['"', '"', "a", "a,b", "a,", "\n", "\r"], k=7))
        with suppress(RingleaderError):
            rows = csv.reader(io.StringIO(text, newline=""))
            assert keys_in(text.encode()) == [row[0] for row in rows if row][1:]
            read += 1
    assert read > 100


@pytest.mark.ci
def test_damaged_text_is_no_traceback() -> None:
    rng = random.Random(3)
    for data in [data for name, data in SAVED.items() if "sv" in name or "json" in name] * 40:
        at = rng.randrange(len(data))
        with suppress(RingleaderError):
            keys_in(data[:at] + rng.randbytes(rng.randint(0, 2)) + data[at + rng.randint(0, 9) :])


GAPS = {
    "csv": b"id,n\n0,a\n,b\n-7,c\n",
    "json": b'{"id": "0"}\n{"id": null}\n{"id": -7.0}\n',
    "int": parquet([0, None, -7]),
    "float": parquet([0.0, float("nan"), -7.0]),
    "decimal": parquet(pa.array([0, None, -7], pa.decimal128(38, 0))),
    "scaled": parquet(pa.array([0, None, -7], pa.decimal128(38, 18))),
}


@pytest.mark.parametrize("kind", GAPS)
def test_key_type_and_nulls_mean_the_same_everywhere(run: Run, kind: str) -> None:
    args = "- --column id --key-type"
    assert placed(run, f"{args} int --nulls skip", GAPS[kind]) == expected([0, -7])
    first, last = expected(["0", "-7"])
    assert placed(run, f"{args} text --nulls keep", GAPS[kind]) == [first, ["", ""], last]


@pytest.mark.parametrize("keys", [[1.0, 1.5], [1.0, 2.0**53], [Decimal(1), Decimal("1.5")]])
def test_a_number_is_never_rounded(refused: Refused, keys: list[Any]) -> None:
    assert "row 2: " in refused(*ASSIGN, "-", "--key-type", "text", input=parquet(keys))


def test_long_numbers_keep_their_digits(run: Run) -> None:
    big = 10**37 + 1
    for data in (parquet([Decimal(big)]), b'{"id": %d}' % big):
        assert placed(run, "- --column id --key-type text", data) == expected([str(big)])


@pytest.mark.skipif(not hasattr(pa, "uuid"), reason="this pyarrow has no UUIDs")
def test_uuids(run: Run) -> None:
    ids = [uuid.UUID(int=7**number) for number in range(35, 45)]
    data = parquet(pa.array([None, *(each.bytes for each in ids)], pa.uuid()))
    assert "--uuids text" in run(*ASSIGN, "-", "--nulls", "skip", input=data).stderr
    assert placed(run, "- --nulls skip --uuids text", data) == expected([str(it) for it in ids])
    as_bytes = [[str(each), RING[each.bytes]] for each in ids]
    assert placed(run, "- --nulls skip --key-type bytes", data) == as_bytes


@pytest.mark.ci
@pytest.mark.parametrize("write", ["write_parquet", "write_ipc", "write_ndjson"])
@pytest.mark.parametrize("nulls", ["skip", "keep"])
def test_a_nested_key_and_the_other_columns(run: Run, write: str, nulls: str) -> None:
    pl = pytest.importorskip("polars")
    tags = pl.Series(["x", "y", ""], dtype=pl.Categorical)
    users = [{"n": 1, "id": "p"}, None, {"n": 2, "id": "q"}]
    getattr(pl.DataFrame({"size": [None, 1, 2], "user": users, "tag": tags}), write)("k")
    assert placed(run, "k --column user.id --nulls skip") == expected(["p", "q"])
    args = f"k --column user.id --keep-columns --nulls {nulls}"
    assert placed(run, args)[0] == ["", '{"n": 1, "id": "p"}', "x", RING["p"]]
    assert run(*ASSIGN, *args.split(), "-o", "o.parquet").exit_code == 0
    gap = [(1, "y", None)] * (nulls == "keep")
    rows = pl.read_parquet("o.parquet").drop("user").rows()
    assert rows == [(None, "x", RING["p"]), *gap, (2, "", RING["q"])]


def test_kept_cells_of_csv_do_not_change(run: Run) -> None:
    row = '007,k,,"",1.50,"a,""b"'
    args = ("-", "--column", "id", "--keep-columns", "-o", "-")
    result = run(*ASSIGN, *args, input=f"a,id,a,b,c,d\n{row}\n".encode())
    assert result.stdout == f"a,id,a,b,c,d,node\n{row},{RING['k']}\n"


def test_a_field_that_appears_late_is_kept(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FILE_BATCH_RECORDS", 1)
    rows = placed(run, "- --column id --keep-columns", b'{"id": 1}\n{"x": "y", "id": 2}')
    assert rows == [["1", "", RING[1]], ["2", "y", RING[2]]]


@pytest.mark.ci
def test_a_partitioned_data_set(run: Run) -> None:
    pq.write_to_dataset(pa.table({"id": KEYS, "day": ["1", "2/3", None]}), "set", ["day"])
    Path("set/_SUCCESS").touch()
    Path("set/_temporary").mkdir()
    Path("set/_temporary/k.parquet").write_bytes(parquet(KEYS))
    for files in ("set", "set/*", "set/**/*.parquet", "set/**", "set set/day=1"):
        assert placed(run, files) == expected(KEYS)
    assert placed(run, "set --keep-columns")[1] == ["007", "2/3", RING["007"]]
    assert placed(run, "set --column day --nulls skip") == expected(["1", "2/3"])


def test_several_files_must_agree(run: Run, refused: Refused) -> None:
    Path("a.csv").write_text("id,n\n1,x\n", encoding="utf-8")
    Path("b.csv").write_text("n;id\ny;2\n", encoding="utf-8")
    Path("c.parquet").write_bytes(parquet([3]))
    assert placed(run, "*.csv --column id --keep-columns")[1] == ["2", "y", RING["2"]]
    assert placed(run, ". --column id --key-type int") == expected([1, 2, 3])
    args = (*ASSIGN, ".", "--column", "id")
    assert "use --key-type" in refused(*args)
    assert "the same columns" in refused(*args, "--key-type", "int", "--keep-columns")


def test_a_workbook(run: Run, refused: Refused) -> None:
    book = pytest.importorskip("openpyxl").Workbook()
    for row in (["id", "day"], [1001, datetime.date(2020, 1, 2)], [], ["Köln"], [42]):
        book.active.append(row)
    book.active["A5"].number_format = "00000"
    book.save("whole.xlsx")
    with zipfile.ZipFile("whole.xlsx") as whole, zipfile.ZipFile("k.xlsx", "w") as understated:
        for name in whole.namelist():
            understated.writestr(name, whole.read(name).replace(b"A1:B5", b"A1:B2"))
    keys = ["1001", "Köln", "00042"]
    assert placed(run, "- --column id", Path("k.xlsx").read_bytes()) == expected(keys)
    assert placed(run, "k.xlsx --column id --keep-columns")[0][:2] == ["1001", "2020-01-02"]
    for name, value in (("long", 10**17), ("formula", "=1+1")):
        book.create_sheet(name).append(["id"])
        book[name].append([value])
    book.save("k.xlsx")
    assert "--sheet: 'Sheet', 'long'" in refused(*ASSIGN, "k.xlsx")
    assert "lost digits" in refused(*ASSIGN, "k.xlsx", "--column=id", "--sheet", "long")
    assert "row 2 has a formula" in refused(*ASSIGN, "k.xlsx", "--column=id", "--sheet", "formula")
    assert "not a readable" in refused(*ASSIGN, "-", input=Path("k.xlsx").read_bytes()[:900])


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_toml_with_a_byte_order_mark(tmp_path: Path, encoding: str) -> None:
    path = tmp_path / "file.toml"
    path.write_text('\ufeff[[node]]\nname = "Köln"\n', encoding)
    assert list(load_locator(path).names) == ["Köln"]
    path.write_text('\ufeff"Köln" = 1\n', encoding)
    with pytest.raises(RingleaderError, match="Köln"):
        load_config(path)


def test_rows_of_empty_cells_are_refused_on_request(run: Run, refused: Refused) -> None:
    Path("k.csv").write_bytes(b"id,n\n,\na,1\n")
    assert placed(run, "k.csv --column id --keep-columns") == [["a", "1", RING["a"]]]
    assert "(line 2) is empty" in refused(*ASSIGN, "k.csv", "--column", "id", "--nulls", "refuse")


def test_a_folder_with_the_exact_name_counts_before_a_column_in_capitals(run: Run) -> None:
    Path("logs/id=a").mkdir(parents=True)
    Path("logs/id=a/k.csv").write_bytes(b"ID,n\nb,1\n")
    assert placed(run, "logs --column id") == expected(["a"])


@pytest.mark.parametrize(("data", "count"), [(b"x,y\n1,2\n,\n3,4\n", 3), (b",\nx,y\n1,2\n", 2)])
def test_a_folder_gives_rows_of_empty_cells_a_key_too(run: Run, data: bytes, count: int) -> None:
    Path("logs/id=a").mkdir(parents=True)
    Path("logs/id=a/k.csv").write_bytes(data)
    assert placed(run, "logs --column id") == expected(["a"] * count)


@pytest.mark.parametrize("name", ["k.csv", "k.xlsx"])
@pytest.mark.parametrize("label", ["Total", "Toby"])
def test_a_total_may_be_labelled_in_the_first_column(run: Run, name: str, label: str) -> None:
    Path("k.csv").write_text(f"name,id\nAnn,1001\n{label},2003\n,\n", "utf-8")
    book = pytest.importorskip("openpyxl").Workbook()
    for row in (["name", "id"], ["Ann", 1001], [label, 2003]):
        book.active.append(row)
    book.save("k.xlsx")
    told = run(*ASSIGN, name, "--column", "id").stderr
    assert ("'2003' was placed as a key; if it is the sum" in told) == (label == "Total")


@pytest.mark.parametrize("name", ["k.csv", "k.xlsx", "k.parquet"])
def test_spaces_are_hashed_only_on_request(run: Run, refused: Refused, name: str) -> None:
    Path("k.csv").write_bytes(b"n, id,m\n1, a,2\n")
    book = pytest.importorskip("openpyxl").Workbook()
    for row in (["n", " id"], [1, " a"]):
        book.active.append(row)
    book.save("k.xlsx")
    pq.write_table(pa.table({" id": pa.array([" a"]).dictionary_encode()}), "k.parquet")
    assert "the key ' a' has spaces around it" in refused(*ASSIGN, name, "--column", "id")
    result = run(*ASSIGN, name, "--column", " id", "--spaces=keep", "-o", "-")
    assert result.stdout.splitlines()[1].replace('"', "") == f" a,{RING[' a']}"
    assert placed(run, f"{name} --column id --spaces strip") == expected(["a"])


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(4))
def test_an_untidy_table_gives_the_clean_result_or_an_error(run: Run, seed: int) -> None:
    chance, accepted = random.Random(seed), 0
    for _ in range(60):
        heading, separator = chance.choice(["ID", "Id ", " id"]), chance.choice(",;\t|")
        rows = [["n", heading], *(["1", key] for key in KEYS)]
        rows = [row[::-1] for row in rows] if seed % 2 else rows
        if chance.random() < 0.3:
            rows.insert(0, chance.choice([["Users"], ["iD", "ACME"], ["All", "ID", "2026"]]))
        for _ in range(chance.randrange(3)):
            rows.insert(chance.randrange(len(rows) + 1), ["", ""])
        between = chance.choice(["{}", "{}", "{} ", " {} "]).format(separator)
        Path("k.csv").write_text("".join(between.join(row) + "\n" for row in rows), "utf-8")
        result = run(*ASSIGN, "k.csv", "--column", "id", "-o", "-")
        if result.exit_code == 0:
            accepted += 1
            assert list(csv.reader(result.stdout.splitlines()))[1:] == expected(KEYS), rows
            assert re.search("was taken for 'id'|spaces after each", result.stderr)
        else:
            assert re.search("spaces around it|title|is empty", result.stderr), rows
    assert accepted > 10


def test_a_sheet_with_a_title_and_a_total(run: Run, refused: Refused) -> None:
    book = pytest.importorskip("openpyxl").Workbook()
    for row in (["Our users"], [], ["ID ", "visits"], ["a", 1], ["Total", 1]):
        book.active.append(row)
    book.save("k.xlsx")
    told = refused(*ASSIGN, "k.xlsx", "--column", "id")
    assert "'Our users' looks like a title: if the header is row 3, use --skip-lines 2" in told
    result = run(*ASSIGN, "k.xlsx", "--column", "id", "--skip-lines", "2")
    assert "row 5: 'Total' was placed as a key" in result.stderr
