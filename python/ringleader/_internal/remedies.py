"""What to do if compiled code cannot be loaded. `kernels.py` imports this module only then.

`installed_as` and `runs_as` are the values of RINGLEADER_PURE during the build, and now.
"""

import os
import sys


def not_installed(installed_as: str, runs_as: str) -> str:
    """What to do if the environment asks for more compiled code than was installed."""
    return (
        f"ringleader was installed with RINGLEADER_PURE={installed_as}, but runs with "
        f"RINGLEADER_PURE={runs_as}; unset that variable, and to get all compiled modules also "
        "reinstall ringleader (pip install --force-reinstall --no-cache-dir ringleader)"
    )


def of_import(error: ImportError, package: str, installed_as: str, runs_as: str) -> str:
    """What has kept a kernel from loading, and what to do about it. `package` is our folder."""
    if installed_as == "1":
        return not_installed(installed_as, runs_as)
    missing = (error.name or "") if isinstance(error, ModuleNotFoundError) else ""
    if "interpreter" in str(error).lower() or "more than once per process" in str(error):
        return (
            "they and NumPy work in only one interpreter of a process, and this is another one; "
            "give the application a process of its own, and with mod_wsgi also set "
            "WSGIApplicationGroup %{GLOBAL}"
        )
    if missing and (getattr(sys, "frozen", False) or "__compiled__" in globals()):
        return (
            f"the tool that froze this application has left {missing} out; "
            "tell it to include the packages ringleader and numpy completely"
        )
    if missing.partition(".")[0] == "numpy" or (not missing and "numpy" in str(error).lower()):
        return "this call needs a working NumPy: pip install numpy"
    if not os.path.isdir(package):
        return "Python cannot load compiled modules from a zip archive, so unpack ringleader"
    if not missing and error.path:
        return (
            "the system refuses to load that file, which may have been built for another platform, "
            "or lie on a file system that is mounted noexec"
        )
    return (
        f"they are missing for Python {sys.version_info[0]}.{sys.version_info[1]} on this "
        "platform; reinstall ringleader (pip install --force-reinstall ringleader), or set "
        "RINGLEADER_PURE=1 to use the slow reference implementations"
    )
