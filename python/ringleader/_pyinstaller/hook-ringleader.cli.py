"""Tells PyInstaller that the command line imports each command by a computed name."""

from PyInstaller.utils.hooks import collect_data_files, collect_submodules

hiddenimports = collect_submodules("ringleader.cli")
# A node uses this package, whose compiled modules import each other.
hiddenimports += collect_submodules("aiofastnet")
datas = collect_data_files("ringleader.cli", includes=["deploy/files/*"])
