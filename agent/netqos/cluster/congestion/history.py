"""The recent evictions, kept in annotations of the leader's Lease.

An eviction is saved before it is requested, so the next leader knows of it however this one ends.
"""

from __future__ import annotations

import json
import math
from dataclasses import dataclass

from netqos.cluster.api.client import ApiError
from netqos.cluster.congestion.areas import Inflow
from netqos.cluster.model.documents import Json, count, mapping, text
from netqos.cluster.model.keys import GROUP, NAME
from netqos.cluster.model.resources import LEASES
from netqos.cluster.state.context import Context
from netqos.model.levels import Level, PerDirection
from netqos.telemetry.logs import get_logger

HISTORY_ANNOTATION = f"{GROUP}/evictions"
MOVES_ANNOTATION = f"{GROUP}/moves"
OWNER_PAUSE_S = 1800.0

_REQUEST_S = 60.0
"""The API server ends a request after this time, so a pod that is then still not terminating was not evicted."""

_MAX_OWNERS, _MAX_MOVES = 2000, 200
"""Together they stay within the 256 KiB of an object's annotations."""

_LOG = get_logger("netqos.cluster.congestion")


@dataclass(slots=True, kw_only=True)
class Move:
    """An eviction whose effect the reports may not show yet. `gone_s` is infinite while the pod exists."""

    owner_uid: str
    source: str
    inflow: Inflow
    gone_s: float = math.inf


class History:
    """The time of each owner's last eviction, and the moves by the UID of their pod."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._lease = LEASES.path(NAME, context.options.namespace)
        self.evicted_s: dict[str, float] = {}
        self.moves: dict[str, Move] = {}
        self._is_loaded = False
        self._is_saved = True

    async def refresh(self, now_s: float) -> None:
        """Follow the evicted pods, forget expired entries and save. Raise `ApiError` if the first read fails."""
        if not self._is_loaded:
            annotations = mapping(await self._context.home.find(self._lease), "metadata", "annotations")
            self.evicted_s = decode_history(text(annotations, HISTORY_ANNOTATION))
            self.moves = _decode_moves(text(annotations, MOVES_ANNOTATION))
            self._is_loaded = True
        self.evicted_s = {
            uid: at_s for uid, at_s in self.evicted_s.items() if abs(now_s - at_s) < OWNER_PAUSE_S
        }
        for uid, move in list(self.moves.items()):
            pod = self._context.view.pods_by_uid.first(uid)
            if move.owner_uid not in self.evicted_s:
                del self.moves[uid]
            elif pod is None and move.gone_s > now_s:
                move.gone_s = now_s
                self._is_saved = False
            elif pod and not pod.is_terminating and now_s - self.evicted_s[move.owner_uid] > _REQUEST_S:
                self.withdraw(uid)
        if not self._is_saved:
            await self._save()

    async def record(self, pod_uid: str, move: Move, now_s: float) -> bool:
        """Save an eviction that is about to be requested. Return False if that fails."""
        self.moves[pod_uid] = move
        self.evicted_s[move.owner_uid] = now_s
        self._is_saved = False
        await self._save()
        if not self._is_saved:
            self.withdraw(pod_uid)
        return self._is_saved

    def withdraw(self, pod_uid: str) -> None:
        """Forget an eviction that did not happen. The next refresh saves that."""
        del self.evicted_s[self.moves.pop(pod_uid).owner_uid]
        self._is_saved = False

    async def _save(self) -> None:
        newest = sorted(self.evicted_s.items(), key=lambda entry: entry[1])[-_MAX_OWNERS:]
        documents = {
            HISTORY_ANNOTATION: {uid: round(at_s) for uid, at_s in newest},
            MOVES_ANNOTATION: {uid: _encode(move) for uid, move in list(self.moves.items())[-_MAX_MOVES:]},
        }
        annotations = {key: json.dumps(value, separators=(",", ":")) for key, value in documents.items()}
        try:
            await self._context.home.patch(self._lease, {"metadata": {"annotations": annotations}})
        except ApiError as problem:
            _LOG.warning("evictions-not-saved", error=str(problem))
        else:
            self._is_saved = True


def decode_history(annotation: str) -> dict[str, float]:
    """Decode the Unix time of each owner's last eviction, skipping anything malformed."""
    entries = _decode(annotation).items()
    return {owner: float(at_s) for owner, at_s in entries if isinstance(at_s, int) and 0 <= at_s < 2**53}


def _decode_moves(annotation: str) -> dict[str, Move]:
    return {
        uid: Move(
            owner_uid=text(entry, "owner"),
            source=text(entry, "from"),
            inflow=Inflow(
                node=text(entry, "to"),
                level=Level[text(entry, "level")],
                rates_bps=PerDirection(tx=count(entry, "tx") or 0, rx=count(entry, "rx") or 0),
            ),
            gone_s=count(entry, "gone") or math.inf,
        )
        for uid, entry in _decode(annotation).items()
        if text(entry, "level") in Level.__members__
    }


def _decode(annotation: str) -> Json:
    try:
        return mapping(json.loads(annotation))
    except (ValueError, RecursionError):
        return {}


def _encode(move: Move) -> Json:
    return {
        "owner": move.owner_uid,
        "from": move.source,
        "to": move.inflow.node,
        "level": move.inflow.level.name,
        "tx": move.inflow.rates_bps.tx,
        "rx": move.inflow.rates_bps.rx,
        "gone": round(move.gone_s) if move.gone_s < math.inf else None,
    }
