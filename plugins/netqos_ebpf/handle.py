"""The process's reference to the programs and maps, which other processes can unpin at any time."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from pathlib import Path

from netqos.errors import Retryable
from netqos_ebpf.kernel import datapath, pins
from netqos_ebpf.kernel.datapath import Datapath
from netqos_ebpf.kernel.errors import NoBpffs
from netqos_ebpf.kernel.hooks import Hooks, has_tcx
from netqos_ebpf.kernel.layout import MAPS
from netqos_ebpf.kernel.loader import Loader
from netqos_ebpf.kernel.values import Program
from netqos_ebpf.plan.options import Options


class DatapathHandle:
    """Opens the datapath on demand. Without a BPF file system, it lives only in this process and on its hooks."""

    def __init__(self, options: Options) -> None:
        """Open nothing yet."""
        self.root = Path(options.pin_path)
        self._use_tcx = options.use_tcx
        self._loader = Loader()
        self._lock = threading.Lock()
        self._open: Datapath | None = None
        self._is_pinned = False

    def current(self) -> Datapath | None:
        """Return the maps that exist now, without creating any."""
        if self._open is not None and self._is_pinned and not self._open.is_pinned():
            self.close()
        if self._open is None:
            self._open = Datapath.existing(self.root, use_tcx=self._use_tcx)
            self._is_pinned = True
        return self._open

    @property
    def is_loaded(self) -> bool:
        """Whether this release's programs and all their maps are open."""
        names = {*MAPS, *(program.value for program in Program)}
        return self._open is not None and self._open.descriptors.keys() >= names

    @property
    def program_ids(self) -> list[int]:
        """The kernel's ids of the open programs."""
        descriptors = self._open.descriptors.values() if self._open is not None else ()
        return sorted(descriptor.id for descriptor in descriptors if descriptor.kind == "prog")

    @property
    def uses_tcx(self) -> bool:
        """Whether programs are attached through tcx. An unpinned link would end with the process."""
        return self._is_pinned and self.could_use_tcx

    @property
    def could_use_tcx(self) -> bool:
        """Whether the kernel and the options allow tcx."""
        return self._use_tcx and has_tcx()

    @property
    def hooks(self) -> Hooks:
        """The hooks. Without a datapath they can still list and detach the programs of an earlier process."""
        if self._open is not None:
            return self._open.hooks
        return Hooks(pins.Pins(self.root) if pins.is_on_bpffs(self.root) else None, {}, use_tcx=False)

    def has_pins(self) -> bool:
        """Check whether any managed object is pinned in this release's layout."""
        return pins.is_on_bpffs(self.root) and bool(
            list(pins.Pins(self.root).managed("maps", "programs", "links"))
        )

    def verify(self) -> None:
        """Check that the kernel accepts the programs, and keep them for `load`. Nothing is pinned."""
        datapath.verify(self.root, self._loader)

    def load(self) -> None:
        """Load whatever is missing, keeping the maps that are pinned."""
        try:
            opened = Datapath.open(
                self.root, use_tcx=self._use_tcx, beside_other_layouts=True, loader=self._loader
            )
            is_pinned = True
        except NoBpffs:
            opened = Datapath.open(None, loader=self._loader)
            is_pinned = False
        self.close()
        self._open = opened
        self._is_pinned = is_pinned

    def remove(self) -> None:
        """Detach the programs and remove all pins."""
        self.close()
        datapath.remove(self.root)

    @contextlib.contextmanager
    def opened(self) -> Iterator[Datapath]:
        """Keep the datapath open for the block, in any thread. Raises `Retryable` if there is none."""
        with self._lock:
            if self._open is None:
                raise Retryable("the eBPF maps are gone")
            yield self._open

    def close(self) -> None:
        """Close the descriptors, which changes nothing in the kernel."""
        with self._lock:
            if self._open is not None:
                self._open.close()
            self._open = None
            self._loader.close()
