"""`ringleader assign` changes no key and no kept value without saying so."""

import csv
import datetime
import io
import random
import sys
import zipfile
from contextlib import suppress
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from ringleader import HashRing, limits
from ringleader.cli.files import xlsx
from ringleader.cli.files.number_formats import shown_number, shown_text
from ringleader.cli.files.paths import Input
from ringleader.cli.files.reading import ReadOptions
from ringleader.cli.files.source import read_batches
from ringleader.errors import RingleaderError

openpyxl = pytest.importorskip("openpyxl")

RING = HashRing(list("abcdefghijk"))
ASSIGN = ("assign", "--nodes", ",".join(RING.names))
ID = "- --column id --spaces keep"
KEEP = "--column id --keep-columns"
TRANSITIONAL = (
    "http://schemas.openxmlformats.org/spreadsheetml/2006/main",
    "http://schemas.openxmlformats.org/officeDocument/2006/relationships",
)
STRICT = (
    "http://purl.oclc.org/ooxml/spreadsheetml/main",
    "http://purl.oclc.org/ooxml/officeDocument/relationships",
)


def placed(run, args, data=None, output="-"):
    """The rows of the output, and the notes."""
    result = run(*ASSIGN, *args.split(), "-o", output, input=data)
    assert result.exit_code == 0, result.output
    notes = " ".join(line for line in result.stderr.splitlines() if line.startswith("Note"))
    return list(csv.reader(io.StringIO(result.stdout_bytes.decode(), newline="")))[1:], notes


def expected(*keys):
    return [[str(key), RING[key]] for key in keys]


def parts_of(*rows, strings=(), format="General", spaces=TRANSITIONAL, settings=""):
    """A workbook with the header "id" and the XML of these rows.  Style 1 has `format`."""
    main, links = spaces

    def related(**targets):
        each = (
            f'<Relationship Id="{k}" Type="{links}/{k}" Target="{targets[k]}"/>' for k in targets
        )
        return f"<Relationships>{''.join(each)}</Relationships>"

    cells = "".join(f"<row>{row}</row>" for row in ('<c t="str"><v>id</v></c>', *rows))
    return {
        "_rels/.rels": related(officeDocument="xl/workbook.xml"),
        "xl/_rels/workbook.xml.rels": related(
            worksheet="/xl/Sheet.xml", styles="styles.xml", sharedStrings="strings.xml"
        ),
        "xl/workbook.xml": f'<workbook xmlns="{main}" xmlns:r="{links}">{settings}<sheets>'
        '<sheet name="s" r:id="worksheet"/></sheets></workbook>',
        "xl/Sheet.xml": f'<worksheet xmlns="{main}"><sheetData>{cells}</sheetData></worksheet>',
        "xl/strings.xml": f'<sst xmlns="{main}">{"".join(f"<si>{s}</si>" for s in strings)}</sst>',
        "xl/styles.xml": f'<styleSheet xmlns="{main}"><numFmts><numFmt numFmtId="164" '
        f"formatCode='{format}'/></numFmts>"
        '<cellXfs><xf/><xf numFmtId="164"/></cellXfs></styleSheet>',
    }


def zipped(parts):
    with zipfile.ZipFile(out := io.BytesIO(), "w") as archive:
        for name, text in parts.items():
            archive.writestr(name, text)
    return out.getvalue()


def workbook(*rows, **options):
    return zipped(parts_of(*rows, **options))


def cells_of(path):
    rows = openpyxl.load_workbook(path).active.iter_rows()
    return [[(cell.data_type, cell.value, cell.number_format) for cell in row] for row in rows]


@pytest.mark.parametrize("source", ["csv", "lines", "lines without pyarrow"])
def test_whole_floats_are_the_ids_that_they_stand_for(run, without, source):
    data, args = b"1001.0\n-7.00\n0.0\n12\n", "-"
    if source == "csv":
        data, args = b"id\n" + data, "- --column id"
    elif source != "lines":
        without("pyarrow")
    assert placed(run, f"{args} --key-type int", data) == (expected(1001, -7, 0, 12), "")
    assert placed(run, f"{args} --key-type text", data)[0] == expected("1001", "-7", "0", "12")
    assert "'1001.0' may be a whole number" in run(*ASSIGN, *args.split(), input=data).stderr
    rows = expected("1001.0", "-7.00", "0.0", "12")
    assert placed(run, f"{args} --key-type bytes", data) == (rows, "")


@pytest.mark.ci
@pytest.mark.parametrize("arrow", [True, False])
@pytest.mark.parametrize("block_bytes", [4, 1000])
@pytest.mark.parametrize("text", ["1.5", "abc", "2024-01-05", "-", "007", "-07"])
def test_whole_floats_beside_other_keys_stay_as_written_or_are_refused(
    run, refused, monkeypatch, without, arrow, block_bytes, text
):
    monkeypatch.setattr(limits, "FILE_BLOCK_BYTES", block_bytes)
    if not arrow:
        without("pyarrow")
    for keys in ((text, "1.0"), ("1.0", text)):
        data = "".join(f"{key}\n" for key in keys).encode()
        told = refused(*ASSIGN, "-", "--key-type=text", input=data)
        if block_bytes > len(data):  # the advice never names an option that fails
            assert "--key-type text" not in refused(*ASSIGN, "-", input=data)
        assert f"{text!r} is none; --key-type bytes" in told
        assert placed(run, "- --key-type bytes", data)[0] == expected(*keys)
    rows, _ = placed(run, "- --key-type text", b"0\n-7\n\n10\n1.0\n")
    assert rows == expected("0", "-7", "", "10", "1")


def test_a_file_of_whole_floats_may_stand_beside_one_of_texts(run):
    Path("a.txt").write_bytes(b"1.0\n2.0\n")
    Path("b.txt").write_bytes(b"v1.0\n")
    assert placed(run, "a.txt b.txt --key-type text")[0] == expected("1", "2", "v1.0")


def test_an_id_that_lost_digits_is_not_placed_silently(run, refused):
    assert "lost digits" in refused(*ASSIGN, "-", "--key-type=int", input=b"9007199254740992.0")
    assert "lost digits" in refused(*ASSIGN, "-", input=b"1.23457E+11\n")
    row = b'{"id": 1001.00000000000000001}'
    assert "not a whole" in refused(*ASSIGN, "-", "--column=id", "--key-type=int", input=row)


@pytest.mark.parametrize("arrow", [True, False])
def test_a_blank_line_gets_a_note_and_obeys_nulls(run, refused, without, arrow):
    if not arrow:
        without("pyarrow")
    data = b"1\r\n\r\n2\n"
    rows, notes = placed(run, "-", data)
    assert rows == expected("1", "", "2")
    assert "line 2 is blank" in notes
    assert placed(run, "- --nulls empty", data) == (rows, "")
    assert placed(run, "- --skip-lines 2", data) == (expected("2"), "")
    assert placed(run, "- --nulls skip --key-type int", data)[0] == expected(1, 2)
    assert placed(run, "- --nulls keep", data)[0] == [rows[0], ["", ""], rows[2]]
    assert "line 2 is blank" in refused(*ASSIGN, "-", "--key-type=int", input=data)


def test_kept_numbers_of_json_keep_their_digits(run):
    long = "1.234567890123456789"
    data = f'{{"id": "a", "x": {long}, "y": -1.50, "z": [{{"n": {long}}}], "far": 1e400}}'.encode()
    rows, _ = placed(run, f"- {KEEP} --guard-formulas", data)
    assert rows == [["a", long, "-1.50", f'[{{"n": {long}}}]', "1e400", RING["a"]]]
    assert "'x' was written as text" in placed(run, f"- {KEEP}", data, "o.parquet")[1]
    assert pq.read_table("o.parquet", columns=["x", "y"]).to_pylist() == [{"x": long, "y": -1.5}]
    placed(run, f"- {KEEP}", data, "o.xlsx")
    assert [cell[:2] for cell in cells_of("o.xlsx")[1][1:3]] == [("s", long), ("n", -1.5)]


def test_a_float_in_a_sheet_keeps_all_17_digits(run):
    pq.write_table(pa.table({"id": ["a"], "x": [0.1 + 0.2]}), "k.parquet")
    placed(run, f"k.parquet {KEEP}", output="o.xlsx")
    assert cells_of("o.xlsx")[1][1][1] == 0.1 + 0.2


@pytest.mark.parametrize("epoch", [datetime.datetime(1899, 12, 30), datetime.datetime(1904, 1, 1)])
def test_kept_cells_of_a_sheet_keep_type_value_and_format(run, epoch):
    book = openpyxl.Workbook()
    book.epoch = epoch
    book.active.append(["id", 2024])
    for number, (value, format) in enumerate(
        [
            (12.5, '#,##0.00 "€"'),
            ("n/a", "General"),
            (datetime.datetime(2020, 1, 2), "dd.mm.yyyy"),
            (datetime.time(8, 30), "h:mm"),
            (datetime.timedelta(hours=30), "[h]:mm:ss"),
            (42, "00000"),
            ("007", "@"),
            (True, "General"),
            ("#N/A", "General"),
        ],
        2,
    ):
        book.active.append([number, value])
        book.active.cell(number, 2).number_format = format
    book.save("k.xlsx")
    placed(run, f"k.xlsx {KEEP}", output="o.xlsx")
    assert [row[:2] for row in cells_of("o.xlsx")] == cells_of("k.xlsx")


def test_files_need_not_agree_in_their_types_for_a_sheet(run):
    Path("a.csv").write_text("id\nu1\n", encoding="utf-8")
    Path("b.xlsx").write_bytes(workbook("<c><v>7</v></c>"))
    placed(run, f"a.csv b.xlsx {KEEP}", output="o.xlsx")
    assert [row[0][1] for row in cells_of("o.xlsx")] == ["id", "u1", 7]


@pytest.mark.ci
def test_a_key_is_what_the_sheet_shows(run):
    data = workbook('<c s="1"><v>42</v></c>', format='"C"00000')
    for args in (ID, f"- {KEEP}"):
        rows, notes = placed(run, args, data)
        assert rows == expected("C00042")
        assert "--no-number-formats" in notes
    assert placed(run, f"{ID} --no-number-formats", data) == (expected("42"), "")
    assert placed(run, f"{ID} --key-type int", data) == (expected(42), "")
    rows, notes = placed(run, ID, workbook('<c s="1"><v>123456</v></c>', format="0.00E+00"))
    assert rows == expected("123456")
    assert "plain number" in notes


def test_the_advice_for_files_that_disagree_also_works_with_a_number_format(run, refused):
    Path("a.xlsx").write_bytes(workbook('<c s="1"><v>1001</v></c>', format="#,##0"))
    pq.write_table(pa.table({"id": [1001]}), "b.parquet")
    assert "--no-number-formats" in placed(run, "b.parquet")[1]
    assert "--no-number-formats" in refused(
        *ASSIGN, "a.xlsx", "b.parquet", "--column=id", "-o", "o.csv"
    )
    rows, _ = placed(run, "a.xlsx b.parquet --column id --key-type text --no-number-formats")
    assert rows == expected("1001", "1001")


# Each text is the one in the CSV file that LibreOffice 7.4 saves.
@pytest.mark.parametrize(
    ("format", "number", "text"),
    [
        ("000-00-0000", 42, "000-00-0042"),
        ("000-00-0000", 5551234567, "5551-23-4567"),
        ("00000_ ", 42, "00042 "),
        (r"\I\D\-0000", 42, "ID-0042"),
        ("[<=9999999]###-####;(###) ###-####", 1234567, "123-4567"),
        ("[<=9999999]###-####;(###) ###-####", 5551234567, "(555) 123-4567"),
        ("#,##0.00", -42, "-42.00"),
        ("#,##0_);(#,##0)", -42, "(42)"),
        ("[$€-407] #,##0", 1234567, "€ 1,234,567"),
        ("00,000", 42, "00,042"),
        ("???0", 42, "  42"),
        ('0;(0);"zero"', 0, "zero"),
        ('"No. "General', 42, "No. 42"),
        ('"a;b"0', 1, "a;b1"),
        ("[Red]000", 1, "001"),
    ],
)
def test_number_formats(format, number, text):
    assert shown_number(number, format) == text


def test_a_format_for_text():
    assert (shown_text("abc", '"ID-"@'), shown_text("abc", "000")) == ("ID-abc", "abc")


def test_any_number_format_keeps_the_digits_or_gives_none():
    rng = random.Random(1)
    tokens = [*'0#?.,;"\\_*[]@%/ -x', "General", "E+", "[<5]", "[$a-1]"]
    for _ in range(3000):
        format = "".join(rng.choices(tokens, k=rng.randint(1, 7)))
        shown = shown_number(rng.choice([987, -987]), format)
        assert shown is None or [each for each in shown if each in "789"][:3] == list("987"), format
        assert "abc" in shown_text("abc", format)


@pytest.mark.parametrize("spaces", [TRANSITIONAL, STRICT])
def test_strings_are_unescaped_once(run, spaces):
    strings = {
        "<t>a_x005F_x000D_b</t>": "a_x000D_b",
        "<t>a_x000D_b</t>": "a\rb",
        "<t>max005F_2</t>": "max005F_2",
        "<r><t>a</t></r><r><t> b</t></r><rPh><t>reading</t></rPh>": "a b",
    }
    rows = [f'<c t="s"><v>{index}</v></c>' for index in range(len(strings))]
    data = workbook(*rows, strings=strings, spaces=spaces)
    assert placed(run, ID, data)[0] == expected(*strings.values())


@pytest.mark.parametrize("text", ["a_x000d_b_x0020_c", "_xD83D__xDE00_", "_xD83D_"])
def test_other_escapes_stay_in_a_key_with_a_note_and_are_copied_to_a_sheet(run, text):
    stored = [text, "_x005F_x0020_", "_x000D_"]
    row = "".join(f'<c t="s"><v>{index}</v></c>' for index in range(3))
    data = workbook(row, strings=[f"<t>{each}</t>" for each in stored])
    rows, notes = placed(run, f"- {KEEP}", data)
    assert rows == [[text, "_x0020_", "\r", RING[text]]]
    assert "Excel shows it as one character" in notes
    placed(run, f"- {KEEP}", data, "o.xlsx")
    with zipfile.ZipFile("o.xlsx") as archive:
        sheet = archive.read("xl/worksheets/sheet1.xml").decode()
    assert all(f">{each}</t>" in sheet for each in stored)


@pytest.mark.parametrize(
    ("format", "stored", "written"),
    [
        ("h:mm", 1.5, 1.5),
        ('mm:ss "days"', 2, 2),
        ("yyyy-mm-dd", 0, 1462),
        ("MM", 1, 1463),
        ("d h:mm", 0.5, 1462.5),
    ],
)
def test_only_dates_are_shifted_in_a_workbook_that_counts_from_1904(format, stored, written):
    row = f'<c s="1"><v>{stored}</v></c>'
    data = workbook(row, format=format, settings='<workbookPr date1904="1"/>')
    _, (_, cells, _) = xlsx.Workbook(io.BytesIO(data), "k.xlsx").rows("s")
    assert float(cells[0].text) == written


def test_the_text_of_a_cell_and_of_a_row_is_bounded(run, refused, monkeypatch):
    cell, most = '<c t="s"><v>0</v></c>', "x" * (limits.SHEET_CELL_CHARACTERS_MAX - 1)
    full = [f"<t>{most}_x000D_</t>"]
    assert placed(run, ID, workbook(cell, strings=full))[0] == expected(most + "\r")
    data = workbook(cell, strings=[f"<t>{most}xx</t>"])
    assert "row 2 has more than 32,767" in refused(
        *ASSIGN, "-", "--column=id", "-o", "o.csv", input=data
    )
    monkeypatch.setattr(limits, "FILE_LINE_BYTES_MAX", 100_000)
    data = workbook(cell * 4, strings=full)
    assert "row 2 has more than 100,000" in refused(
        *ASSIGN, "-", "--column=id", "-o", "o.csv", input=data
    )


@pytest.mark.parametrize("keep_columns", [False, True])
def test_a_batch_of_a_sheet_ends_by_its_bytes(monkeypatch, keep_columns):
    monkeypatch.setattr(limits, "FILE_BATCH_BYTES_MAX", 10_000)
    row = "<c><v>1</v></c>" * keep_columns + '<c t="s"><v>0</v></c>'
    data = workbook(*[row] * 50, strings=[f"<t>{'x' * 1000}</t>"])
    how = ReadOptions(column="id", keep_columns=keep_columns)
    counts = [len(each.keys) for each in read_batches([Input("-", {})], how, io.BytesIO(data))]
    assert sum(counts) == 50
    assert max(counts) <= 10


def test_elements_around_the_rows_do_not_pile_up(monkeypatch):
    documents = []

    class Builder(xlsx.TreeBuilder):
        def start(self, tag, attributes):
            element = super().start(tag, attributes)
            documents.extend([element] * (tag == "document"))
            return element

    monkeypatch.setattr(xlsx, "TreeBuilder", Builder)
    monkeypatch.setattr(limits, "SHEET_BLOCK_BYTES", 100)
    parts = parts_of("<c><v>7</v></c>")
    sheet = parts["xl/Sheet.xml"].replace("<sheetData>", "<a/>" * 1000 + "<sheetData>")
    parts["xl/Sheet.xml"] = sheet.replace("</sheetData>", "</sheetData>" + "<a/>" * 1000)
    assert len(list(xlsx.Workbook(io.BytesIO(zipped(parts)), "k.xlsx").rows("s"))) == 2
    assert len(documents[-1][0]) < 100


def test_a_missing_style_and_a_strict_date_are_read(run):
    row = '<c s="9"><v>1001</v></c><c s="1" t="d"><v>2020-01-02T00:00:00</v></c>'
    data = workbook(row, format="yyyy-mm-dd", spaces=STRICT)
    assert placed(run, f"- {KEEP}", data)[0] == [["1001", "2020-01-02", RING["1001"]]]


def test_a_formula_that_was_never_calculated_gets_a_note(run):
    zero = workbook("<c><f>1+1</f><v>0</v></c>", settings='<calcPr fullCalcOnLoad="1"/>')
    assert "never have been calculated" in placed(run, ID, zero)[1]
    empty = workbook("<c><v>1</v></c><c><f>1+1</f><v/></c>")
    assert "never have been calculated" in placed(run, f"- {KEEP}", empty)[1]


def test_a_sheet_cut_anywhere_gives_its_rows(run, monkeypatch):
    data = workbook(*(f"<c><v>{number}</v></c>" for number in range(30)))
    for size in (1, 7, 100):
        monkeypatch.setattr(limits, "SHEET_BLOCK_BYTES", size)
        assert placed(run, ID, data)[0] == expected(*map(str, range(30)))


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("<worksheet", '<!DOCTYPE a [<!ENTITY a "b">]><worksheet', "document type"),
        ("</sheetData></worksheet>", "", "no element found"),
        ("<row><c>", '<row r="999999999"><c>', "follows row 1"),
        ("<c><v>7", '<c t="s"><v>-1', "is missing"),
    ],
)
def test_a_damaged_sheet_is_refused_with_its_reason(refused, old, new, reason):
    parts = parts_of("<c><v>7</v></c>", strings=["<t>a</t>"])
    parts["xl/Sheet.xml"] = parts["xl/Sheet.xml"].replace(old, new)
    assert reason in refused(*ASSIGN, "-", "--column=id", "-o", "o.csv", input=zipped(parts))


def test_another_zip_archive_is_refused_as_such(refused):
    assert "holds no .xlsx" in refused(*ASSIGN, "-", input=zipped({"keys.csv": "id\n1\n"}))


@pytest.mark.ci
def test_a_damaged_workbook_is_no_traceback():
    rng, read = random.Random(2), 0
    row = '<c r="A2" s="1"><v>42</v></c><c t="s"><v>0</v></c><c t="d"><v>2020-01-02</v></c>'
    whole = parts_of(row, strings=["<t>a</t>"], format="000-0")
    for _ in range(300):
        name = rng.choice([*whole, *["xl/Sheet.xml"] * 5])
        text, at = whole[name], rng.randrange(len(whole[name]))
        noise = rng.choice(["", "9", "e999", "-", "A", "<", "9" * 30])
        data = zipped({**whole, name: text[:at] + noise + text[at + rng.randint(0, 2) :]})
        how = ReadOptions(column="id", keep_columns=True, to_sheet=rng.random() < 0.5)
        with suppress(RingleaderError):
            read += bool(list(read_batches([Input("-", {})], how, io.BytesIO(data))))
    assert 25 < read < 275


def refusal(run, args, data=None, output="-"):
    result = run(*ASSIGN, *args.split(), "-o", output, input=data)
    assert result.exit_code != 0
    return " ".join(result.stderr.split())


@pytest.mark.parametrize("key", ["1.2345678E7", "1,23457E+11", "1.23456789E+9", "-1.0E7"])
def test_every_spelling_of_an_exponent_is_refused(run, key):
    data = f"id;n\n{key};1\n"
    assert "lost digits" in refusal(run, "- --column id", data)
    assert placed(run, "- --column id --key-type bytes", data)[0] == expected(key)


@pytest.mark.parametrize("option", ["", "--key-type text"])
@pytest.mark.parametrize(
    "keys",
    [["0,0", "1,0", "7"], ["0,0", "0,1"], ["1E7", "12e45", "1,000", "3,5", "a1.2e3", "3.57450e65"]],
)
def test_keys_that_only_resemble_floats_stay_as_they_are_written(run, keys, option):
    data = "id;n\n" + "".join(f"{key};1\n" for key in keys)
    assert placed(run, f"- --column id {option}", data)[0] == expected(*keys)


@pytest.mark.parametrize("arguments", ["--column id", "--format lines"])
@pytest.mark.parametrize("last", ["7,0", "7,1"])
def test_a_note_says_if_all_keys_have_a_decimal_comma(run, monkeypatch, arguments, last):
    monkeypatch.setattr(limits, "FILE_BLOCK_BYTES", 256)
    keys = [*(f"{number},0" for number in range(1001, 1301)), last]
    is_table = "id" in arguments
    data = "id;n\n" * is_table + "".join(f"{key}{';1' * is_table}\n" for key in keys)
    rows, notes = placed(run, f"- {arguments}", data)
    assert rows == expected(*keys)
    assert ("comma" in notes) == (last == "7,0")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-32"])
def test_keys_as_written_are_decoded_by_their_mark(run, encoding):
    data = "1.23457E+11\r\né\r\n".encode(encoding)
    assert "--key-type bytes" in refusal(run, "-", data)
    assert placed(run, "- --key-type bytes", data)[0] == expected("1.23457E+11", "é")


@pytest.mark.parametrize("has_arrow", [True, False])
@pytest.mark.parametrize("key", ["=1+1", "@SUM(A1)", "-2+3+cmd|x!A0", "+LOG10(5)", "+ЛЮФ(A1)"])
def test_a_formula_is_written_to_a_file_only_by_choice(run, tmp_path, monkeypatch, key, has_arrow):
    if not has_arrow:
        monkeypatch.setattr("ringleader.cli.files.lines.find_spec", lambda name: None)
    data, out = f"anna\n{key}\n", tmp_path / "out.csv"
    assert "--keep-formulas" in refusal(run, "-", data, str(out))
    assert not out.exists()
    assert placed(run, "-", data)[0] == expected("anna", key)
    for option, written in ("--keep-formulas", key), ("--guard-formulas", f"'{key}"):
        placed(run, f"- --force {option}", data, str(out))
        assert out.read_text("utf-8").splitlines()[2] == f"{written},{RING[key]}"
    harmless = ["@anna", "+49 (30) 123", "+49(30)123", "-5", "-V1StGXR8_Z5", "f(x)|y", "a=b"]
    placed(run, "- --force", "\n".join(harmless), str(out))
    assert out.read_text("utf-8").splitlines()[1:] == [f"{it},{RING[it]}" for it in harmless]


def test_formulas_in_kept_columns_and_headers_need_the_choice_too(run, tmp_path):
    for data in ("id,note\na,=1+1\n", "id,=1+1\na,b\n"):
        assert "formula" in refusal(run, f"- {KEEP}", data, str(tmp_path / "out.tsv"))


@pytest.mark.parametrize("has_arrow", [True, False])
def test_lines_are_text_for_the_flavor_pymemcache(run, tmp_path, monkeypatch, has_arrow):
    from pymemcache.client.rendezvous import RendezvousHash

    if not has_arrow:
        monkeypatch.setattr("ringleader.cli.files.lines.find_spec", lambda name: None)
    nodes = "".join(f'[[node]]\nname = "{name}"\n' for name in RING.names)
    settings = '[ring]\nalgorithm = "rendezvous"\nflavor = "pymemcache"\n'
    ring, theirs = tmp_path / "ring.toml", RendezvousHash(list(RING.names))
    for choice, keys in ("", ["user:1", "user:2"]), ('other_keys = "text"\n', ["é1", "user:2"]):
        ring.write_text(settings + choice + nodes, "utf-8")
        result = run("assign", "-", "--ring", str(ring), "-o", "-", input="\n".join(keys))
        assert result.stdout.splitlines()[1:] == [f"{key},{theirs.get_node(key)}" for key in keys]


@pytest.mark.parametrize("name", ["gzip", "zstd", "bz2", "lzma"])
def test_a_python_without_a_decompressor_names_it(run, monkeypatch, name):
    data = pytest.importorskip(f"compression.{name}").compress(b"user:1\n")
    assert placed(run, "-", data)[0] == expected("user:1")
    monkeypatch.setitem(sys.modules, f"compression.{name}", None)
    assert f"compression.{name}" in refusal(run, "-", data)
