"""Read and write the limiters of `netqos_tc.plan.within_node`: a root tbf, and for egress its IFB and redirect."""

from __future__ import annotations

import errno
import struct
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from netqos.linux.netlink import NetlinkSocket, Request, attributes, build, encode
from netqos.linux.network import links
from netqos.linux.network.links import IFF_UP, Link
from netqos.linux.traffic_control import tc, tc_requests
from netqos.linux.traffic_control.clsact import Clsact
from netqos.linux.traffic_control.qdiscs import delete_root, make_qdisc
from netqos.linux.traffic_control.tc import Qdisc
from netqos.model.levels import Direction
from netqos_tc.htb.params import TICK_NS, burst_bytes, burst_ticks
from netqos_tc.kernel.tc import bpf_classifier, redirect, uapi
from netqos_tc.kernel.tc.messages import TbfOptions
from netqos_tc.model import handles
from netqos_tc.model.keys import LimiterKey
from netqos_tc.model.specs import TBF, LimiterSpec, LinkSpec, RedirectSpec

_TBF_PARMS: Final = 1
_TBF_QOPT: Final = struct.Struct("=20xIII4x")
"""The peak rate, limit and buffer in struct tc_tbf_qopt."""

_MAX_U32: Final = 2**32 - 1
_SLOW_BYTES_PER_S: Final = 125_000
_ABSENT: Final = frozenset({errno.ENOENT, errno.ENODEV})


def is_limiter(qdisc: Qdisc) -> bool:
    """Check whether a qdisc is the tbf of a limiter."""
    return (qdisc.kind, qdisc.handle, qdisc.parent) == (TBF, handles.LIMITER_ROOT, tc.ROOT)


def read(
    qdiscs: Iterable[Qdisc], ifbs: Iterable[Link], targets: Mapping[int, int]
) -> dict[LimiterKey, LimiterSpec]:
    """Return each limiter of which some part exists. `targets` gives the target of each device's ingress redirect."""
    tbfs = {qdisc.device: _read_tbf(qdisc) for qdisc in qdiscs if is_limiter(qdisc)}
    own_ifbs = {link.index - handles.LIMITER_IFB_BASE: link for link in ifbs if _is_own_ifb(link)}
    limiter_specs = {
        LimiterKey(ifindex, Direction.RX): spec
        for ifindex, spec in tbfs.items()
        if ifindex < handles.LIMITER_IFB_BASE
    }
    for device in own_ifbs.keys() | targets.keys():
        ifb = own_ifbs.get(device)
        is_connected = ifb is not None and bool(ifb.flags & IFF_UP) and targets.get(device) == ifb.index
        spec = tbfs.get(handles.limiter_device(device, Direction.TX), LimiterSpec())
        limiter_specs[LimiterKey(device, Direction.TX)] = replace(spec, is_connected=is_connected)
    return limiter_specs


class LimiterWriter:
    """Changes limiters. A rejected request raises OSError, unless the workload's device has been deleted."""

    def __init__(self, route: NetlinkSocket, program: Callable[[str], int]) -> None:
        """`program` returns the descriptor of a BPF program by its name. The caller closes the socket."""
        self._route = route
        self._program = program
        self._clsact = Clsact(route)

    async def write(self, key: LimiterKey, before: LimiterSpec | None, after: LimiterSpec) -> None:
        """Create, change or repair a limiter. Packets are redirected only once the IFB is ready."""
        is_connected = key.direction is Direction.RX or (before is not None and before.is_connected)
        if not is_connected:
            await self._make_ifb(key.ifindex)
        device = handles.limiter_device(key.ifindex, key.direction)
        deletion = [delete_root(device)] if before is not None and _needs_new_tbf(before, after) else []
        await self._send([*deletion, _make_tbf(device, after)])
        if not is_connected:
            await self._connect(key.ifindex, after)

    async def delete(self, key: LimiterKey) -> None:
        """Delete a limiter, and the clsact qdisc if netqos created it and nothing else uses it."""
        if key.direction is Direction.RX:
            reply = await self._route.find(tc_requests.get_qdisc_at(key.ifindex, tc.ROOT), *_ABSENT)
            if reply is not None and is_limiter(tc.decode_qdisc(reply.body)):
                await self._send([delete_root(key.ifindex)])
            return
        filters = await self._clsact.all_filters(key.ifindex)
        own = [
            tc_filter
            for tc_filter in await self._clsact.filters(key.ifindex, "ingress")
            if redirect.is_ingress_redirect(tc_filter)
        ]
        if own:
            is_last = own[0].marks_managed_clsact and sum(
                tc_filter.sees_packets for tc_filter in filters
            ) == len(own)
            await self._send(
                [
                    tc_requests.delete_clsact(key.ifindex)
                    if is_last
                    else redirect.delete_redirect(key.ifindex, "ingress")
                ]
            )
        if ifb := await self._ifb(key.ifindex):
            await self._send([redirect.delete_link(ifb.index)])

    async def _ifb(self, ifindex: int) -> Link | None:
        reply = await self._route.find(
            links.get_link(handles.limiter_device(ifindex, Direction.TX)), *_ABSENT
        )
        link = None if reply is None else links.decode_link(reply.body)
        return link if link is not None and _is_own_ifb(link) else None

    async def _make_ifb(self, ifindex: int) -> None:
        spec = LinkSpec(name=handles.limiter_ifb_name(ifindex))
        create, *configure = redirect.make_link(handles.limiter_device(ifindex, Direction.TX), spec)
        if await self._ifb(ifindex) is None:
            await self._send([create])  # alone, so that a foreign device with this index is never configured
        await self._send(configure)

    async def _connect(self, ifindex: int, limiter: LimiterSpec) -> None:
        program = self._program(bpf_classifier.LIMITER) if limiter.uses_bpf_classifier else -1
        try:
            owns_hook = await self._clsact.ensure_qdisc(ifindex, "ingress")
        except OSError as error:
            if error.errno == errno.ENODEV:
                return
            raise
        spec = RedirectSpec(
            target=handles.limiter_device(ifindex, Direction.TX),
            owns_hook=owns_hook or limiter.owns_hook,
            uses_bpf_classifier=limiter.uses_bpf_classifier,
        )
        is_stale = any(map(redirect.is_ingress_redirect, await self._clsact.filters(ifindex, "ingress")))
        stale = [redirect.delete_redirect(ifindex, "ingress")] if is_stale else []
        await self._send([*stale, redirect.make_ingress_redirect(ifindex, spec, program)])

    async def _send(self, requests: Sequence[Request]) -> None:
        for failure in await self._route.write(requests):
            if failure is not None and failure.code != errno.ENODEV:
                raise OSError(failure.code, failure.message)


def _needs_new_tbf(before: LimiterSpec, after: LimiterSpec) -> bool:
    """A changed tbf keeps its packets, but never sends one that exceeds its bucket. So the bucket must not shrink."""
    bucket_before, bucket_after = (burst_bytes(spec.buffer, spec.rate) for spec in (before, after))
    return before.is_stuck or bucket_after < bucket_before


def _is_own_ifb(link: Link) -> bool:
    """Recognize a limiter's IFB by its index together with its name or, after a rename, its alias."""
    device = link.index - handles.LIMITER_IFB_BASE
    is_marked = link.alias == handles.MARK or link.name == handles.limiter_ifb_name(device)
    return link.kind == "ifb" and device > 0 and is_marked


def _make_tbf(ifindex: int, spec: LimiterSpec) -> Request:
    parameters = {
        "rate___reserved": uapi.TC_LINKLAYER_ETHERNET,
        "rate": min(spec.rate, _MAX_U32),
        "limit": spec.limit,
        "buffer": spec.buffer,
    }
    bucket = burst_bytes(spec.buffer, spec.rate) if _has_bucket_in_bytes(spec) else None
    options = encode(
        build(TbfOptions, TCA_TBF_PARMS=parameters, TCA_TBF_RATE64=spec.rate, TCA_TBF_BURST=bucket)
    )
    return make_qdisc(ifindex, parent=tc.ROOT, handle=handles.LIMITER_ROOT, kind=TBF, options=options)


def _read_tbf(qdisc: Qdisc) -> LimiterSpec:
    """Decode a tbf. One with a peak rate, which netqos never sets, gets the rate 0 so that it is repaired."""
    peak_rate, limit, buffer = _TBF_QOPT.unpack_from(attributes(qdisc.options)[_TBF_PARMS])
    spec = LimiterSpec(rate=0 if peak_rate else qdisc.rate_bps // 8, buffer=buffer, limit=limit)
    if not _has_bucket_in_bytes(spec):
        return spec
    bucket = round(buffer * TICK_NS * spec.rate / 10**9)  # the kernel's conversion to ticks is not exact
    return replace(spec, buffer=burst_ticks(bucket, spec.rate))


def _has_bucket_in_bytes(spec: LimiterSpec) -> bool:
    """Check whether a tbf is so slow that its bucket cannot be given as a time.

    The kernel then takes at most 4.3 s of the rate as the largest packet (tbf_change in net/sched/sch_tbf.c). At
    2 kbit/s, it would drop every full frame.
    """
    return 0 < spec.rate < _SLOW_BYTES_PER_S and spec.buffer * TICK_NS > _MAX_U32
