"""The IFB and the redirects as netlink messages: made, removed, read back. Pure.

The filter carries our mark as the cookie of its action, and with it whether we made the hook on which it stands; so
the kernel itself tells the next daemon what to take away.

All filters share the action that leads to the IFB (one for each cookie): its counter has every byte that came there, in
HTB's own measure, also those that were dropped there (net/sched/act_api.c: a filter that names the index of an action
is bound to it, whatever else it says; so an action that led to an IFB that is gone is set anew behind the filter).

The program that chooses which packets are led to the IFB: those that have a class of the ingress tree.

What stays within the node has none and is spared the detour. It is a classifier for cls_bpf without a map; redirecting
is mirred's, since an IFB takes nothing else. A redirect to a device that is gone drops everything, so the program asks
first whether the IFB is there (bpf_check_mtu, which knows devices by their index, since Linux 5.12): should somebody
remove it while no daemon runs, packets pass unshaped. Of one that is down no helper tells. Where it cannot be loaded
(no CAP_BPF, no CONFIG_NET_CLS_BPF) everything is led, and what stays within the node passes the IFB's leaf without a
limit.

Filters of others at an egress hook that set packets' priority, from the kernel's messages. Pure.

Numbers are from include/uapi/linux/pkt_cls.h and tc_act/tc_skbedit.h.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import struct
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Final

from netqos.linux import bpf, netlink
from netqos.linux.netlink import Message, Request, attribute, attributes, each_attribute, string
from netqos_tc.kernel import tc
from netqos_tc.kernel.links import Link
from netqos_tc.model import handles
from netqos_tc.model.handles import HOOK_PREFERENCE, IFB_INDEX, MARK
from netqos_tc.model.specs import LinkSpec, RedirectSpec, U32Match

_SCHED_CLS: Final = 3
_PRIORITY: Final = 32  # of skb->priority in struct __sk_buff

_CHECK_MTU: Final = 163

# In the order of `bpf.INSTRUCTION`.
_Instructions = tuple[tuple[int, int, int, int], ...]
_HAS_CLASS: Final[_Instructions] = (
    (0x61, 0x12, _PRIORITY, 0),  # r2 = skb->priority
    (0x77, 0x02, 0, 16),  # r2 >>= 16
    (0xB7, 0x00, 0, 0),  # r0 = 0: no match
)
_MATCH: Final[_Instructions] = (
    (0xB7, 0x00, 0, -1),  # r0 = -1: a match
    (0x95, 0x00, 0, 0),
)
_IS_THERE: Final[_Instructions] = (
    (0x62, 0x0A, -4, 0),  # mtu on the stack = 0: that of the packet
    (0xB7, 0x02, 0, handles.IFB_INDEX),
    (0xBF, 0xA3, 0, 0),  # r3 = r10
    (0x07, 0x03, 0, -4),  # r3 -= 4
    (0xB7, 0x04, 0, 0),
    (0xB7, 0x05, 0, 0),
    (0x85, 0x00, 0, _CHECK_MTU),
    (0xBF, 0x01, 0, 0),  # r1 = r0: negative where there is no such device, else what it says of the size
    (0xB7, 0x00, 0, 0),
    (0xC5, 0x01, 1, 0),  # if r1 < 0, leave
)


def _code(*parts: _Instructions) -> bytes:
    return b"".join(bpf.INSTRUCTION.pack(*one) for part in parts for one in part)


def _unless_another_class(length: int) -> _Instructions:
    return ((0x55, 0x02, length, handles.INGRESS_MAJOR),)  # if r2 != 4e52, leave


PROGRAMS: Final = (
    _code(_HAS_CLASS, _unless_another_class(len(_IS_THERE) + 1), _IS_THERE, _MATCH),
    _code(_HAS_CLASS, _unless_another_class(1), _MATCH),
)
"""The program, and what older kernels take of it."""


def load() -> int | None:
    """A descriptor of the program, the caller's to close; None where it cannot be loaded."""
    for code in PROGRAMS:
        with contextlib.suppress(OSError):
            return bpf.load(_SCHED_CLS, code, "netqos")
    return None


def loadable() -> tuple[bool, bool]:
    """Check whether this process can load a program, and whether it can load the one that fails open."""
    for code in PROGRAMS:
        with contextlib.suppress(OSError):
            os.close(bpf.load(_SCHED_CLS, code, "netqos"))
            return True, code is PROGRAMS[0]
    return False, False


class Chooser:
    """The program, loaded when it is first asked for; filters keep it when this is closed."""

    def __init__(self) -> None:
        """Nothing is loaded yet."""
        self._descriptor: int | None = None

    def descriptor(self) -> int:
        """A descriptor of the program; `OSError` where it cannot be loaded any more."""
        if self._descriptor is None:
            self._descriptor = load()
        if self._descriptor is None:
            raise OSError(
                ctypes.get_errno(), "the program that chooses what is led to the IFB cannot be loaded"
            )
        return self._descriptor

    def close(self) -> None:
        """Let go of it."""
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None


_COOKIES: Final = {False: b"netqos", True: b"netqos+hook"}
_INDICES: Final = {False: 0x4E520001, True: 0x4E520002}
_ACTIONS: Final = {"bpf": netlink.BPF_ACT, "u32": netlink.U32_ACT}
_PROGRAM: Final = "netqos 2"
"""The program's name, with the version of what it chooses."""

_ANYTHING: Final = (U32Match(value=0, mask=0, offset=0),)


def make_link(ifindex: int, spec: LinkSpec) -> list[Request]:
    """Create the IFB: named and marked before it is up, its own queue long enough before anything is sent to it."""
    kind = attribute(netlink.LINK_INFO | netlink.NESTED, string(netlink.INFO_KIND, "ifb"))
    body = netlink.IFINFO.pack(0, 0, ifindex, 0, 0) + string(netlink.IFNAME, spec.name) + _sizes(spec) + kind
    return [
        Request(netlink.NEWLINK, netlink.CREATE | netlink.EXCLUSIVE, body),
        *change_link(ifindex, spec, spec),
    ]


def change_link(ifindex: int, met: LinkSpec, spec: LinkSpec) -> list[Request]:
    """Bring the IFB to what it should be; it is up at the end, also if the name that it had is taken meanwhile."""
    requests = [delete_hook(ifindex)] if met.is_hooked else []
    if met.name != spec.name:
        requests.append(Request(netlink.NEWLINK, 0, netlink.IFINFO.pack(0, 0, ifindex, 0, netlink.UP)))
        renamed = netlink.IFINFO.pack(0, 0, ifindex, 0, 0) + string(netlink.IFNAME, spec.name)
        requests.append(Request(netlink.NEWLINK, 0, renamed))
    up = netlink.UP if spec.is_up else 0
    body = (
        netlink.IFINFO.pack(0, 0, ifindex, up, netlink.UP) + string(netlink.ALIAS, spec.mark) + _sizes(spec)
    )
    return [*requests, Request(netlink.NEWLINK, 0, body)]


def delete_link(ifindex: int) -> Request:
    """Remove the IFB with all that stands on it."""
    return Request(netlink.DELLINK, 0, netlink.IFINFO.pack(0, 0, ifindex, 0, 0))


def read_own_link(link: Link, *, has_tree: bool = False, is_hooked: bool = False) -> LinkSpec | None:
    """Our IFB, known by our mark or by our tree on it; None for a device that is somebody else's."""
    if (link.ifindex, link.kind) != (IFB_INDEX, "ifb") or not (has_tree or link.alias == MARK):
        return None
    return LinkSpec(
        name=link.name,
        is_up=link.is_up,
        queue_length=link.queue_length,
        mtu=link.mtu,
        mark=link.alias,
        is_hooked=is_hooked,
    )


def make_hook(ifindex: int) -> Request:
    """Create the hook; EEXIST where there is one."""
    body = tc.tcmsg(ifindex, handle=netlink.CLSACT & 0xFFFF0000, parent=netlink.CLSACT)
    return Request(
        netlink.NEWQDISC, netlink.CREATE | netlink.EXCLUSIVE, body + string(netlink.KIND, "clsact")
    )


def delete_hook(ifindex: int) -> Request:
    """Remove the hook with all filters on it."""
    return Request(netlink.DELQDISC, 0, tc.tcmsg(ifindex, parent=netlink.CLSACT))


def make_redirect(ifindex: int, spec: RedirectSpec, program: int = -1) -> list[Request]:
    """The filter that sends packets to the IFB, and its action as it should be where there was one already.

    `program` is the descriptor of the one that chooses (`netqos_tc.kernel.redirect`), for a spec that is choosy.
    """
    action = attribute(1 | netlink.NESTED, _action(spec))
    if spec.is_choosy:
        kind, options = "bpf", attribute(netlink.BPF_FD, struct.pack("=i", program))
        options += string(netlink.BPF_NAME, _PROGRAM) + attribute(netlink.BPF_ACT | netlink.NESTED, action)
    else:
        kind, options = "u32", attribute(netlink.U32_SEL, tc.selector(_ANYTHING))
        options += attribute(netlink.U32_ACT | netlink.NESTED, action)
    body = _place(ifindex) + string(netlink.KIND, kind) + attribute(netlink.OPTIONS, options)
    again = bytes(netlink.TCAMSG) + attribute(netlink.ACT_TAB | netlink.NESTED, action)
    return [
        Request(netlink.NEWTFILTER, netlink.CREATE | netlink.EXCLUSIVE, body),
        Request(netlink.NEWACTION, netlink.CREATE | netlink.REPLACE, again),
    ]


def is_needless(request: Request, code: int) -> bool:
    """Whether a refusal means nothing: an action that a filter has made is only put right by itself.

    In a user namespace nobody may do that: tc_ctl_action in net/sched/act_api.c asks for CAP_NET_ADMIN in the first.
    """
    return request.type == netlink.NEWACTION and code == errno.EPERM


def get_actions() -> tuple[Request, ...]:
    """The actions that lead to the IFB, one by one; ENOENT where no filter has it."""
    return tuple(
        Request(
            netlink.GETACTION,
            0,
            bytes(netlink.TCAMSG)
            + attribute(
                netlink.ACT_TAB | netlink.NESTED,
                attribute(
                    1 | netlink.NESTED,
                    string(netlink.ACT_KIND, "mirred")
                    + attribute(netlink.ACT_INDEX, struct.pack("=I", index)),
                ),
            ),
        )
        for index in _INDICES.values()
    )


def _action(spec: RedirectSpec) -> bytes:
    index = _INDICES[spec.owns_hook]
    mirred = netlink.MIRRED.pack(index, 0, netlink.STOLEN, 0, 0, netlink.EGRESS_REDIRECT, spec.target)
    action = string(netlink.ACT_KIND, "mirred") + attribute(netlink.ACT_COOKIE, _COOKIES[spec.owns_hook])
    return action + attribute(netlink.ACT_OPTIONS | netlink.NESTED, attribute(netlink.MIRRED_PARMS, mirred))


def delete_redirect(ifindex: int) -> Request:
    """Remove what has our preference at the hook, of whatever protocol."""
    return Request(netlink.DELTFILTER, 0, _place(ifindex, protocol=0))


def dump_filters(ifindex: int) -> Request:
    """The filters at the egress of a device's hook."""
    return tc.dump_filters(ifindex, netlink.HOOK_EGRESS)


def dump_ingress_filters(ifindex: int) -> Request:
    """The filters at the other side of a device's hook."""
    return tc.dump_filters(ifindex, netlink.HOOK_INGRESS)


def read_redirect(messages: Iterable[Message]) -> RedirectSpec | None:
    """Our filter among those at an egress hook; None where none has our preference."""
    ours = [one for one in messages if tc.filter_preference(one) == HOOK_PREFERENCE and _is_filter(one)]
    if not ours:
        return None
    cookies = {cookie for one in ours for cookie in _cookies(one)}
    met = replace(_read_one(ours[0]), more=len(ours) - 1, is_marked=not cookies.isdisjoint(_COOKIES.values()))
    return replace(met, owns_hook=_COOKIES[True] in cookies)


def preferences(messages: Iterable[Message]) -> tuple[int, ...]:
    """The preferences of the filters of others at an egress hook, in the order in which packets meet them."""
    return tuple(sorted({tc.filter_preference(one) for one in messages} - {HOOK_PREFERENCE}))


def _is_filter(message: Message) -> bool:
    """Whether it is a filter, and not what the kernel shows first of each preference, or what holds u32's together."""
    has_options = netlink.OPTIONS in attributes(message.body, netlink.TCMSG.size)
    return has_options and tc.read_filter(message) is not None


def _read_one(message: Message) -> RedirectSpec:
    unknown = RedirectSpec(target=-1, owns_hook=False)
    met = tc.read_filter(message)
    if met is None or met.protocol != netlink.ALL_PROTOCOLS:
        return unknown
    options = attributes(attributes(message.body, netlink.TCMSG.size).get(netlink.OPTIONS, b""))
    is_choosy = met.kind == "bpf" and options.get(netlink.BPF_NAME) == _PROGRAM.encode() + b"\0"
    if not is_choosy and (met.kind, met.matches) != ("u32", _ANYTHING):
        return unknown
    actions = _actions(message)
    if len(actions) != 1 or actions[0].get(netlink.ACT_COOKIE) not in _COOKIES.values():
        return unknown
    parts = attributes(actions[0].get(netlink.ACT_OPTIONS, b""))
    if netlink.MIRRED_PARMS not in parts:
        return unknown
    owns_hook = actions[0][netlink.ACT_COOKIE] == _COOKIES[True]
    index, *_rest, does, target = netlink.MIRRED.unpack_from(parts[netlink.MIRRED_PARMS])
    if (index, does) != (_INDICES[owns_hook], netlink.EGRESS_REDIRECT):
        return unknown
    return RedirectSpec(target=target, owns_hook=owns_hook, is_choosy=is_choosy)


def _actions(message: Message) -> list[Mapping[int, bytes]]:
    """The actions of a filter of u32 or cls_bpf; those of other kinds are not ours."""
    parts = attributes(message.body, netlink.TCMSG.size)
    kind = parts.get(netlink.KIND, b"").rstrip(b"\0").decode()
    listed = attributes(parts.get(netlink.OPTIONS, b"")).get(_ACTIONS.get(kind, -1), b"")
    return [attributes(one) for _order, one in each_attribute(listed)]


def _cookies(message: Message) -> list[bytes]:
    return [bytes(one[netlink.ACT_COOKIE]) for one in _actions(message) if netlink.ACT_COOKIE in one]


def _sizes(spec: LinkSpec) -> bytes:
    return attribute(netlink.QUEUE_LENGTH, struct.pack("=I", spec.queue_length)) + attribute(
        netlink.MTU, struct.pack("=I", spec.mtu)
    )


def _place(ifindex: int, protocol: int = netlink.ALL_PROTOCOLS) -> bytes:
    info = tc.filter_info(HOOK_PREFERENCE, protocol)
    return tc.tcmsg(ifindex, parent=netlink.HOOK_EGRESS, info=info)


_SKBEDIT_ACTIONS: Final = {
    "u32": 7,
    "matchall": 2,
    "flower": 3,
    "basic": 3,
    "bpf": 1,
    "fw": 4,
    "cgroup": 1,
    "flow": 9,
    "route": 6,
}
"""The attribute with the actions, by the kind of filter."""

_SKBEDIT_PRIORITY: Final = 3
_FLAGS: Final = 9
_BY_DSCP: Final = 0x20

Edit = tuple[int, int | None]
"""A filter's preference, and the priority that it sets; None where the packet's DSCP decides."""


def edits(messages: Iterable[Message]) -> tuple[Edit, ...]:
    """What the filters of others at a hook set, in the order in which packets meet them."""
    found = {(tc.filter_preference(one), value) for one in messages for value in _values(one)}
    return tuple(
        sorted((one for one in found if one[0] != HOOK_PREFERENCE), key=lambda one: (one[0], one[1] or -1))
    )


def _values(message: Message) -> Iterator[int | None]:
    parts = attributes(message.body, netlink.TCMSG.size)
    kind = parts.get(netlink.KIND, b"").rstrip(b"\0").decode(errors="replace")
    listed = attributes(parts.get(netlink.OPTIONS, b"")).get(_SKBEDIT_ACTIONS.get(kind, -1), b"")
    for _order, raw in each_attribute(listed):
        action = attributes(raw)
        if action.get(netlink.ACT_KIND) != b"skbedit\0":
            continue
        options = attributes(action.get(netlink.ACT_OPTIONS, b""))
        if _SKBEDIT_PRIORITY in options:
            yield int(struct.unpack("=I", options[_SKBEDIT_PRIORITY])[0])
        elif struct.unpack("=Q", options.get(_FLAGS, bytes(8)))[0] & _BY_DSCP:
            yield None
