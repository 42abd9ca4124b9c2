"""Reads and writes files of keys, in pieces of bounded size.

Each module imports only modules that are listed below it:

    sinks       writes rows and their nodes
    source      the rows of all input files, with checked keys
    lines, delimited, columnar, json_lines, workbook        the formats
    xlsx, number_formats        the cells of a workbook, and how it shows them
    whole_floats        ids that were written as 1001.0
    records     rows of Python values as Arrow columns
    sheet_writer        writes a workbook
    keytypes    cells as keys
    cells       cells as text, and with the types of a sheet
    streams     a file's compression, format and encoding
    paths       the files behind globs and folders
    reading     the options, and what every reader yields
    atomic      replaces a file atomically

pyarrow and openpyxl are imported on demand. Lines in and CSV out work without them.
"""
