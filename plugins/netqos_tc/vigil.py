"""Whether anybody touched what is ours since it was last looked at, as cheaply as that can be told."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping

from netqos_tc.audit import Auditor, Fingerprint
from netqos_tc.moves import Steered
from netqos_tc.renewal import WHOLE_AUDIT_S, Looker
from netqos_tc.surroundings import Surroundings


class Vigil:
    """Remembers how all was. `last` is None after a write: then only `Looker` may know what is there."""

    def __init__(self, auditor: Auditor, looker: Looker, surroundings: Surroundings) -> None:
        """All stay the caller's."""
        self._auditor = auditor
        self._looker = looker
        self._surroundings = surroundings
        self._audited_s = -math.inf
        self.last: Fingerprint | None = None

    def is_kept(
        self,
        devices: frozenset[int],
        steered: Mapping[int, Steered],
        *,
        monotonic: Callable[[], float],
        renew: Callable[[], None],
    ) -> bool:
        """Whether all on these devices is as it was; what the loop moves does not count.

        Before everything is compared `renew` puts right what is kept beside the kernel.
        """
        last = self.last or self._looker.after_writing(devices, monotonic())
        if last is None or last.ifindexes != devices:
            return False
        standing = self._standing(last, monotonic())
        if standing is None:
            # until all was found the same, whatever interrupts that
            self._audited_s = self._looker.compared_s = -math.inf
            renew()
            new = self._auditor.refresh(last, devices)
            if not new.is_same_as(last, steered):
                return False
            standing, self._audited_s = new, monotonic()
            self._looker.compared_s = self._audited_s
        self.last = standing
        return True

    def _standing(self, last: Fingerprint, now_s: float) -> Fingerprint | None:
        """The fingerprint of now, where the last is fresh, no tree was told to have changed, and our table has not.

        A root may come and go with the state of its device, and then only the device is told of.
        """
        touched, has_link_news = self._surroundings.take_touched(), self._surroundings.take_link_news()
        is_fresh = now_s - self._audited_s < WHOLE_AUDIT_S
        is_told = touched is not None and touched.isdisjoint(last.ifindexes)
        if not (is_fresh and is_told) or (has_link_news and not self._auditor.has_tops(last)):
            return None
        now = self._auditor.with_table(last)
        return now if now is last or now.table == last.table else None
