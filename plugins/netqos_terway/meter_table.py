"""Create, read and delete the nft table that `meter` defines, and carry on without it where nftables fails."""

from __future__ import annotations

from netqos.backend import BackendContext, NftRunner
from netqos.errors import Rejected, Retryable, Unsupported
from netqos.model.health import Finding
from netqos_terway import findings, meter
from netqos_terway.meter import MeterSpec

_MAX_TRIES = 3
"""After this many failed writes in a row, the kernel is assumed not to support the table.

One failure is ambiguous: ENOENT means either a missing kernel feature or a table that was just deleted.
"""


class MeterTable:
    """Owns the nftables context. A failure disables counting and nothing else."""

    def __init__(self, context: BackendContext) -> None:
        """Set up without opening nftables."""
        self._context = context
        self._nft: NftRunner | None = None
        self._problem = ""
        self._tries = 0
        self._preparation = ""
        """The commands that must precede the next write."""
        self.is_lost = False

    @property
    def is_possible(self) -> bool:
        """Whether this host can count traffic."""
        return self._nft is not None

    @property
    def findings(self) -> tuple[Finding, ...]:
        """The reason why this host cannot count traffic, if any."""
        return () if self._nft is not None else (findings.no_meter(self._problem),)

    def open(self) -> None:
        """Open nftables in the calling thread's network namespace, unless it is open."""
        if self._nft is None:
            try:
                self._nft = self._context.nft()
            except Unsupported as problem:
                self._give_up(problem)

    def find(self) -> MeterSpec | None:
        """Read the table; return None if it does not exist."""
        self.is_lost = False
        if self._nft is None:
            return None
        try:
            listed = self._nft.query(meter.LIST_TABLE)
        except Retryable:  # the table is not there, or this libnftables cannot decode it
            self._preparation = meter.RESET
            return None
        except (Rejected, Unsupported) as problem:
            self._give_up(problem)
            return None
        self._preparation = meter.upgrade_script(listed)
        return meter.parse_table(listed)

    def change(self, spec: MeterSpec | None) -> None:
        """Create or update the table, or delete it if `spec` is None."""
        assert self._nft is not None
        try:
            self._nft.run(self._preparation + meter.script(spec) if spec is not None else meter.DELETE)
            self._tries = 0
            self._preparation = ""
        except (Rejected, Unsupported) as problem:
            self._give_up(problem)
        except Retryable as problem:
            self._tries += 1
            if self._tries < _MAX_TRIES:
                raise
            self._give_up(problem)

    def count(self) -> meter.Counts:
        """Return the byte counters by direction and level; raise if the table is gone."""
        if self._nft is None:
            raise Unsupported(self._problem)
        return meter.parse_counters(self._nft.query(meter.LIST_COUNTERS))

    def mark_lost(self) -> None:
        """Record a failed read, so that the next drift check triggers a reconcile."""
        self.is_lost = True

    def _give_up(self, problem: Exception) -> None:
        self._nft = None
        self._problem = str(problem)
        self._context.log("terway_cannot_count", problem=self._problem)
