"""Starts the stores that a case needs, and stops the others, which would take CPU time from it."""

import shutil
import tempfile
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from support.listeners import exposed

from bench.cluster.machine import real_disk
from bench.cluster.stores.service import Service, retried
from bench.support.cases import progress, wanted
from bench.support.harness import Absent


@dataclass
class Field:
    """The contestants that run, ours first, and those that cannot."""

    present: list[Service] = field(default_factory=list)
    absent: list[Absent] = field(default_factory=list)


class Lineup:
    """The stores that run. A store goes on running if the next case needs it too."""

    def __init__(self) -> None:
        self._folders: dict[Service, Path] = {}
        self._warm: set[Service] = set()

    def enter(self, ours: Service, *others: Service, is_warm: bool = True) -> Field:
        """Have exactly these contestants run, as far as they are installed and were asked for.

        A peer's start or warm-up that fails is tried again.

        Raises:
            RuntimeError: a server listens on an address that is not loopback.
        """
        found = Field([ours])
        for each in (other for other in others if wanted(other.name)):
            if reason := each.missing():
                found.absent.append(Absent(each.name, reason))
            else:
                found.present.append(each)
        stores = dict.fromkeys(each.store for each in found.present)
        self.stop(*(self._folders.keys() - stores))
        for store in stores:
            if store not in self._folders:
                retried(store, partial(self._start, store))
                if addresses := exposed(*store.pids()):
                    self.stop(store)
                    raise RuntimeError(f"{store.name} listens on {', '.join(addresses)}")
        for store in stores:
            if is_warm and store not in self._warm:
                retried(store, store.warm_up)
                self._warm.add(store)
        return found

    def _start(self, store: Service) -> None:
        progress(f"Starting {store.name}.")
        self._folders[store] = Path(tempfile.mkdtemp(prefix="ringleader-bench-", dir=real_disk()))
        try:
            store.start(self._folders[store])
        except BaseException:
            self.stop(store)
            raise

    def stop(self, *stores: Service) -> None:
        for store in stores:
            store.stop()
            self._warm.discard(store)
            shutil.rmtree(self._folders.pop(store))

    def close(self) -> None:
        self.stop(*self._folders)
