"""Every limit in ringleader, with its unit in the name, and the relations between limits.

Each module of this package defines the limits of one part. Import them from here. So that a ring
is quick to import, all limits but those of placement are loaded when the first of them is used.
"""

# ruff: noqa: F403

from ringleader.limits.placement import *

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from ringleader.limits.relations import *
else:

    def _load_all():
        import ringleader.limits.relations as relations

        for name, value in vars(relations).items():
            if name.isupper():
                globals().setdefault(name, value)
        globals().pop("__getattr__", None)  # it slows down every read of this module's attributes

    def __getattr__(name):
        if name.isupper() or name == "__all__":  # without `__all__`, `import *` takes the globals
            _load_all()
        if name not in globals():
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return globals()[name]

    def __dir__():
        _load_all()
        return sorted(globals())
