"""Tells PyInstaller that the command line imports each command by a computed name."""

from PyInstaller.utils.hooks import collect_data_files, collect_submodules

hiddenimports = collect_submodules("ringleader.cli")
datas = collect_data_files("ringleader.cli", includes=["deploy/files/*"])
