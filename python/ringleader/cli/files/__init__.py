"""Files of keys, read and written in pieces of bounded size.  A module imports only those below.

    sinks       writes rows and their nodes
    source      the rows of all input files, with checked keys
    lines, delimited, columnar, json_lines, workbook        the formats
    records     rows of Python values as Arrow columns
    keytypes    cells as keys
    cells       cells as text
    streams     a file's compression, format and encoding
    paths       the files behind globs and folders
    reading     the options, and what every reader yields
    atomic      a file that is whole or absent

pyarrow and openpyxl are imported on demand.  Lines in and CSV out work without them.
"""
