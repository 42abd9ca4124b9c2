"""essential-paxos 2.0, which was written for Python 2, repaired as it is loaded."""

import importlib
from pathlib import Path
from types import ModuleType

#: It compares proposal ids with None, which only Python 2 does (None is below everything there):
#: each such place, and what says the same in Python 3.
REPAIRS = {
    "if prev_accepted_id > self.last_accepted_id:": "if prev_accepted_id is not None and "
    "(self.last_accepted_id is None or prev_accepted_id > self.last_accepted_id):",
    "elif proposal_id > self.promised_id:": "elif self.promised_id is None or "
    "proposal_id > self.promised_id:",
    "if proposal_id >= self.promised_id:": "if self.promised_id is None or "
    "proposal_id >= self.promised_id:",
    "if not proposal_id > last_pn:": "if last_pn is not None and not proposal_id > last_pn:",
}


def essential_paxos() -> ModuleType:
    """`paxos.essential` of essential-paxos 2.0, repaired for Python 3.

    Raises:
        ImportError: it is not installed, or another version whose text does not have these places.
    """
    found = importlib.import_module("paxos.essential")
    text = Path(str(found.__file__)).read_text("utf-8")
    for place, repaired in REPAIRS.items():
        if text.count(place) != 1:
            raise ImportError(f"essential-paxos is not as 2.0 is: {place!r} is not in it")
        text = text.replace(place, repaired)
    module = ModuleType(found.__name__)
    exec(compile(text, str(found.__file__), "exec"), module.__dict__)
    return module
