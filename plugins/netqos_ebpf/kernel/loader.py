"""Verify the programs only once in a start, because a kernel can take seconds for that.

The probe must load the programs to learn whether the kernel accepts them. The first apply then gets those same
programs. Until it does, nothing is pinned or attached, and the programs end with the process.
"""

from __future__ import annotations

from collections.abc import Mapping

from netqos.linux.ebpf import libbpf
from netqos.linux.ebpf.syscall import Descriptor

_accepted_code: set[bytes] = set()
"""The object files that the kernel has accepted from this process. A later probe need not load them."""


class Loader:
    """Loads an object file like `libbpf.load`, and raises the same errors."""

    def __init__(self) -> None:
        """Load nothing yet."""
        self._preloaded: dict[str, Descriptor] = {}
        self._preloaded_for: tuple[bytes, dict[str, int]] | None = None

    def verify(self, code: bytes, reused_maps: Mapping[str, Descriptor]) -> None:
        """Raise the verifier's refusal, or keep the programs for a `load` with the same arguments."""
        if code in _accepted_code:
            return
        self._preloaded = self.load(code, reused_maps)
        self._preloaded_for = (code, _map_ids(reused_maps))
        _accepted_code.add(code)

    def load(self, code: bytes, reused_maps: Mapping[str, Descriptor]) -> dict[str, Descriptor]:
        """Return the programs and the new maps by name. The caller closes them."""
        # A program is bound to its maps, and another process may have pinned or removed some since the probe.
        if self._preloaded_for != (code, _map_ids(reused_maps)):
            self.close()
            return libbpf.load(code, reused_maps)
        return self._take_preloaded()

    def close(self) -> None:
        """Release the programs that `verify` has kept."""
        for descriptor in self._take_preloaded().values():
            descriptor.close()

    def _take_preloaded(self) -> dict[str, Descriptor]:
        descriptors = self._preloaded
        self._preloaded = {}
        self._preloaded_for = None
        return descriptors


def _map_ids(maps: Mapping[str, Descriptor]) -> dict[str, int]:
    return {name: descriptor.id for name, descriptor in maps.items()}
