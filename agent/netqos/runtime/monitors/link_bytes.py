"""Turn the readings of `UsageMonitor` into the claims of `netqos.engine.usage.attribution`, and keep the accounts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Final

from netqos.engine.usage import link_record, observation
from netqos.engine.usage.accounts import HEAVY_BPS, HOST_NAME, UNKNOWN, Accounts
from netqos.engine.usage.attribution import Attribution, Claims
from netqos.engine.usage.full_time import User
from netqos.engine.usage.new_pods import NewPods
from netqos.engine.usage.past_pods import PastPods, PodBytes
from netqos.engine.usage.record import Key, PodCounters
from netqos.model.desired import NOTHING, DesiredState
from netqos.model.evidence import TrafficVerdict
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.ids import PodUid
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.traffic import wire_bytes
from netqos.runtime.monitors.base import Sources
from netqos.runtime.monitors.sustained import bytes_between
from netqos.status.rates.reading import Reading

_UNKNOWN: Final = User(UNKNOWN, Level.L0)


class LinkBytes:
    """`accounts` and `host_rates_bps` cover both modes. A direction whose pods are not measured has no host rate."""

    def __init__(self) -> None:
        """Start with empty accounts."""
        self.accounts = Accounts()
        self.host_rates_bps: dict[Direction, PerLevel[int]] = {}
        self.new_pods = NewPods()
        """While there are any, a reading should include the devices."""
        self._desired = NOTHING
        self._users: dict[PodUid, User] = {}
        self._mtu = 0
        self._attributions = {direction: Attribution() for direction in Direction}
        self._past_pods = {direction: PastPods[User]() for direction in Direction}
        self._bytes_per_s: dict[Direction, dict[User, float]] = {direction: {} for direction in Direction}

    def add(self, sources: Sources, last: Reading, now: Reading, moved: Mapping[Key, PodCounters]) -> None:
        """Add the interval between two readings, in which the pods' counters rose by `moved`.

        Across two epochs, only the uplinks' counters continue. The pods then get estimates, as if they had ended.
        """
        composition = sources.reconciler.composition
        if composition is None or last.uplinks.keys() != now.uplinks.keys():
            return
        if composition.desired is not self._desired:
            self._desired = composition.desired
            self._users = _users(self._desired)
            self._mtu = min((uplink.mtu for uplink in self._desired.uplinks), default=0)
            self.new_pods.follow(self._desired, now.at_s)
        self.new_pods.expire(now.at_s)
        seconds = now.at_s - last.at_s
        # A scrape may have come since the reading, and an account that it has missed must be new to the next one.
        now_s = sources.clock.monotonic()
        for direction, attribution in self._attributions.items():
            claims = self._claims(sources, direction, last, now, moved=moved)
            self.accounts.add(direction, attribution.add(claims), now_s=now_s, seconds=seconds)
            if claims.rest is _UNKNOWN:
                self.host_rates_bps.pop(direction, None)
            else:
                user_bytes = attribution.latest_rest + Counter(claims.measured)
                self.host_rates_bps[direction] = _host_rates(user_bytes, seconds)

    def _claims(
        self,
        sources: Sources,
        direction: Direction,
        last: Reading,
        now: Reading,
        *,
        moved: Mapping[Key, PodCounters],
    ) -> Claims:
        seconds = now.at_s - last.at_s
        measured: dict[User, int] = {}
        new: dict[User, int] = {}
        has_counters = False
        for uid, user in self._users.items():
            if counters := moved.get((uid, direction)):
                has_counters = True
                if counters.sent_bytes or counters.drops:
                    measured[user] = self._link_bytes(counters, direction)
            elif last.epoch == now.epoch and uid in now.leaves and (counters := now.of(uid, direction)):
                has_counters = True
                new[user] = self._link_bytes(counters, direction)
        for uid in self.new_pods:
            user = self._users[uid]
            counted_bytes = measured.get(user, 0) + new.get(user, 0)
            device_bytes = self._device_bytes(now, uid, direction)
            missed_bytes = self.new_pods.missed_bytes(
                uid, direction, counted_bytes=counted_bytes, device_bytes=device_bytes
            )
            if device_bytes:
                new[user] = new.get(user, 0) + missed_bytes
        ended = {
            user: round(bytes_per_s * seconds)
            for user, bytes_per_s in self._bytes_per_s[direction].items()
            if user.pod is not None
            and user not in new
            and (user.pod not in self._users or (user.pod, direction) not in moved)
        }
        # A pod that has only just been found may have moved all of its bytes in this interval.
        self._bytes_per_s[direction] = {user: count / seconds for user, count in (new | measured).items()}
        interval = PodBytes(last.at_s, now.at_s, Counter(measured) + Counter(new) + Counter(ended))
        past_pods = self._past_pods[direction].add(interval, now.slow_rates.get(direction))
        if past_pods is not None:
            measured, new, ended = dict(past_pods), {}, {}
        uplink_bytes = bytes_between(self._desired.uplinks, last.uplinks, now.uplinks, direction=direction)
        link_bytes = sum(uplink_bytes.values())
        is_busy = 8 * link_bytes >= HEAVY_BPS * seconds
        return Claims(
            end_s=now.at_s,
            link_bytes=link_bytes,
            measured=measured,
            new=new,
            ended=ended,
            rest=self._rest(sources, direction, has_counters=has_counters, is_busy=is_busy),
            is_full_or_slow=is_busy and self._is_full_or_slow(sources, direction, uplink_bytes, seconds),
        )

    def _device_bytes(self, reading: Reading, uid: PodUid, direction: Direction) -> int:
        if reading.devices is None or uid not in reading.devices.devices:
            return 0
        return self._link_bytes(PodCounters(*reading.devices.of_pod(uid, direction)), direction)

    def _link_bytes(self, counters: PodCounters, direction: Direction) -> int:
        """Return what the link carried for a pod. A packet that the ingress shaper drops has crossed the link."""
        if not self._mtu or not counters.sent_packets:
            return counters.sent_bytes
        dropped_bytes = counters.drops * counters.sent_bytes // counters.sent_packets
        sent_bytes = wire_bytes(counters.sent_bytes, counters.sent_packets, mtu=self._mtu)
        return sent_bytes + dropped_bytes if direction is Direction.RX else sent_bytes

    def _rest(self, sources: Sources, direction: Direction, *, has_counters: bool, is_busy: bool) -> User:
        """Return the host, unless the bytes that no counter explains may be a pod's."""
        desired = self._desired
        has_pods = any(pod.addresses for pod in desired.pods)
        if observation.awaits_pods(desired) or (has_pods and not has_counters):
            return _UNKNOWN
        if sources.reconciler.mode.is_observing:
            return User(HOST_NAME, observation.host_level(desired, direction))
        if has_pods and desired.directions[direction].levels is None:
            return _UNKNOWN  # only the pods with a limit have a class
        if is_busy and any(
            key[1] is direction and evidence.verdict is TrafficVerdict.BYPASSED
            for key, evidence in sources.view().evidence.items()
        ):
            return _UNKNOWN
        return User(HOST_NAME, Level.L0)

    def _is_full_or_slow(
        self, sources: Sources, direction: Direction, uplink_bytes: Mapping[int, int], seconds: float
    ) -> bool:
        headroom_bps = sum(context.decision.headroom_bps for context in sources.decisions(direction))
        is_full = link_record.is_full(
            self._desired, direction, uplink_bytes, seconds, headroom_bps=headroom_bps
        )
        return is_full or sources.view().delays[direction].is_slow


def _users(desired: DesiredState) -> dict[PodUid, User]:
    """Name each pod by its namespace, and a workload outside Kubernetes by itself."""
    users = {pod.uid: User(pod.name.partition("/")[0], pod.level, pod.uid) for pod in desired.pods}
    if desired.host_ingress is not None:
        users[DOWNLOADS_UID] = User(HOST_NAME, desired.host_ingress, DOWNLOADS_UID)
    return users


def _host_rates(user_bytes: Mapping[User, int], seconds: float) -> PerLevel[int]:
    level_bytes: Counter[Level] = Counter()
    for user, count in user_bytes.items():
        if user.name == HOST_NAME:
            level_bytes[user.level] += count
    return PerLevel(*(round(8 * level_bytes[level] / seconds) for level in Level))
