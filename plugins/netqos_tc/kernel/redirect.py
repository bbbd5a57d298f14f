"""Build requests for the IFB and the clsact filters that redirect to it, and decode egress filters. No I/O.

The cookie of the mirred action marks a filter as managed, and records whether netqos created the clsact qdisc. The next
daemon therefore learns from the kernel alone what to remove.

All filters with the same cookie share one action, whose counter includes the bytes that the IFB then drops. A filter
that names an existing action index is bound to that action whatever its own parameters say (net/sched/act_api.c). So
the action is replaced after each new filter, in case it still points to a deleted IFB.
"""

from __future__ import annotations

import errno
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import lru_cache
from typing import Final

from pyroute2.netlink import rtnl
from pyroute2.netlink.rtnl.ifinfmsg import ifinfmsg

from netqos.linux import netlink
from netqos.linux.links import IFF_UP, Link
from netqos.linux.netlink import Message, Request, attributes, each_attribute, encode
from netqos.linux.tc import MANAGED_CLSACT_COOKIE
from netqos_tc.kernel import tc, uapi
from netqos_tc.kernel.messages import ActionMessage, BpfOptions, U32Options, build, nested
from netqos_tc.model.handles import IFB_INDEX, MARK, REDIRECT_PREFERENCE
from netqos_tc.model.specs import LinkSpec, RedirectSpec, U32Match

# Both are keyed by whether netqos created the clsact qdisc.
_COOKIES: Final = {False: b"netqos", True: MANAGED_CLSACT_COOKIE}
_ACTION_INDEXES: Final = {False: 0x4E520001, True: 0x4E520002}

_PROGRAM_NAME: Final = "netqos 2"
"""The filter's program name. The number is the version of the program's logic."""

_MATCH_ALL: Final = (U32Match(value=0, mask=0, offset=0),)

_ACTIONS_ATTRIBUTE: Final = {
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
"""TCA_*_ACT of each classifier, from include/uapi/linux/pkt_cls.h."""

# include/uapi/linux/tc_act/tc_skbedit.h
_TCA_SKBEDIT_PRIORITY: Final = 3
_TCA_SKBEDIT_FLAGS: Final = 9
_SKBEDIT_F_INHERITDSFIELD: Final = 0x20

PriorityEdit = tuple[int, int | None]
"""A filter's preference and the priority that it sets, or None if it derives the priority from the DSCP."""


def make_link(ifindex: int, spec: LinkSpec) -> list[Request]:
    """Create the IFB. It has its name, alias and queue length before it goes up."""
    message = build(
        ifinfmsg,
        {"index": ifindex},
        IFLA_IFNAME=spec.name,
        IFLA_TXQLEN=spec.queue_length,
        IFLA_MTU=spec.mtu,
        IFLA_LINKINFO=nested(IFLA_INFO_KIND="ifb"),
    )
    return [
        Request.of(rtnl.RTM_NEWLINK, netlink.CREATE | netlink.EXCLUSIVE, message),
        *change_link(ifindex, spec, spec),
    ]


def change_link(ifindex: int, existing: LinkSpec, spec: LinkSpec) -> list[Request]:
    """Repair the IFB. Its other attributes are set even if renaming fails because the name is taken."""
    requests = [delete_clsact(ifindex)] if existing.has_foreign_hook else []
    changes = []
    if existing.name != spec.name:
        changes.append(build(ifinfmsg, {"index": ifindex, "flags": 0, "change": IFF_UP}))
        changes.append(build(ifinfmsg, {"index": ifindex}, IFLA_IFNAME=spec.name))
    fields = {"index": ifindex, "flags": IFF_UP if spec.is_up else 0, "change": IFF_UP}
    changes.append(
        build(ifinfmsg, fields, IFLA_IFALIAS=spec.mark, IFLA_TXQLEN=spec.queue_length, IFLA_MTU=spec.mtu)
    )
    return [*requests, *(Request.of(rtnl.RTM_NEWLINK, 0, change) for change in changes)]


def delete_link(ifindex: int) -> Request:
    """Delete the IFB and its qdiscs."""
    return Request.of(rtnl.RTM_DELLINK, 0, build(ifinfmsg, {"index": ifindex}))


def read_own_link(link: Link, *, has_tree: bool = False, has_foreign_hook: bool = False) -> LinkSpec | None:
    """Return the spec of the managed IFB, recognized by its alias or its tree, or None for a foreign device."""
    if (link.index, link.kind) != (IFB_INDEX, "ifb") or not (has_tree or link.alias == MARK):
        return None
    return LinkSpec(
        name=link.name,
        is_up=bool(link.flags & IFF_UP),
        queue_length=link.queue_length,
        mtu=link.mtu,
        mark=link.alias,
        has_foreign_hook=has_foreign_hook,
    )


def make_clsact(ifindex: int) -> Request:
    """Create a clsact qdisc. Fails with EEXIST if there is one."""
    flags, handle = netlink.CREATE | netlink.EXCLUSIVE, uapi.TC_H_CLSACT & 0xFFFF0000
    return tc.request(
        rtnl.RTM_NEWQDISC, flags, ifindex, handle=handle, parent=uapi.TC_H_CLSACT, kind="clsact"
    )


def delete_clsact(ifindex: int) -> Request:
    """Delete a clsact qdisc and all its filters."""
    return tc.request(rtnl.RTM_DELQDISC, 0, ifindex, parent=uapi.TC_H_CLSACT)


def make_redirect(ifindex: int, spec: RedirectSpec, program: int = -1) -> list[Request]:
    """Create the redirect filter, then replace its shared action. `program` is the BPF classifier's descriptor."""
    options, replace_action = _encode_redirect(spec, program)
    create_filter = tc.request(
        rtnl.RTM_NEWTFILTER,
        netlink.CREATE | netlink.EXCLUSIVE,
        ifindex,
        parent=uapi.CLSACT_EGRESS,
        info=tc.filter_info(REDIRECT_PREFERENCE, uapi.ETH_P_ALL),
        kind="bpf" if spec.uses_bpf_classifier else "u32",
        options=options,
    )
    return [create_filter, replace_action]


def is_harmless_error(request: Request, code: int) -> bool:
    """Check for the EPERM of replacing an action in a user namespace, where the filter has created it anyway.

    tc_ctl_action in net/sched/act_api.c requires CAP_NET_ADMIN in the initial user namespace.
    """
    return bool(request.type == rtnl.RTM_NEWACTION and code == errno.EPERM)


def get_actions() -> tuple[Request, ...]:
    """Request each shared mirred action. One that no filter uses fails with ENOENT."""
    actions = (nested(TCA_ACT_KIND="mirred", TCA_ACT_INDEX=index) for index in _ACTION_INDEXES.values())
    return tuple(
        Request.of(rtnl.RTM_GETACTION, 0, build(ActionMessage, TCA_ACT_TAB=nested(TCA_ACT_PRIO_1=action)))
        for action in actions
    )


def read_action_bytes(message: Message) -> int:
    """Return the byte counter from the reply to one of `get_actions`."""
    (action,) = attributes(attributes(message.body, uapi.TCAMSG_SIZE)[uapi.TCA_ACT_TAB]).values()
    stats = attributes(attributes(action)[uapi.TCA_ACT_STATS])
    return int(uapi.STATS_BASIC.unpack_from(stats[uapi.TCA_STATS_BASIC])[0])


def delete_redirect(ifindex: int) -> Request:
    """Delete the egress filters that have the redirect's preference, whatever their protocol."""
    info = tc.filter_info(REDIRECT_PREFERENCE, 0)
    return tc.request(rtnl.RTM_DELTFILTER, 0, ifindex, parent=uapi.CLSACT_EGRESS, info=info)


def dump_filters(ifindex: int) -> Request:
    """Request the egress filters of a device's clsact qdisc."""
    return tc.dump_filters(ifindex, uapi.CLSACT_EGRESS)


def dump_ingress_filters(ifindex: int) -> Request:
    """Request the ingress filters of a device's clsact qdisc."""
    return tc.dump_filters(ifindex, uapi.CLSACT_INGRESS)


def read_redirect(messages: Iterable[Message]) -> RedirectSpec | None:
    """Decode the egress filter that has the redirect's preference, or return None if there is none."""
    filters = [
        one for one in messages if tc.filter_preference(one) == REDIRECT_PREFERENCE and _is_filter(one)
    ]
    if not filters:
        return None
    cookies = {action.get(uapi.TCA_ACT_COOKIE) for one in filters for action in _actions(one)}
    return replace(
        _read_filter(filters[0]),
        more=len(filters) - 1,
        is_marked=not cookies.isdisjoint(_COOKIES.values()),
        owns_hook=_COOKIES[True] in cookies,
    )


def preferences(messages: Iterable[Message]) -> tuple[int, ...]:
    """Return the preferences of foreign filters, in the order in which they run."""
    return tuple(sorted({tc.filter_preference(one) for one in messages} - {REDIRECT_PREFERENCE}))


def edits(messages: Iterable[Message]) -> tuple[PriorityEdit, ...]:
    """Return the priorities that foreign filters set with skbedit, in the order in which the filters run."""
    found = {
        (tc.filter_preference(one), priority) for one in messages for priority in _skbedit_priorities(one)
    }
    foreign = (edit for edit in found if edit[0] != REDIRECT_PREFERENCE)
    return tuple(sorted(foreign, key=lambda edit: (edit[0], edit[1] or -1)))


@lru_cache(maxsize=16)
def _encode_redirect(spec: RedirectSpec, program: int) -> tuple[bytes, Request]:
    """Encode the filter's options and the request that replaces its action. Both are the same for every device."""
    mirred = {
        "index": _ACTION_INDEXES[spec.owns_hook],
        "action": uapi.TC_ACT_STOLEN,
        "eaction": uapi.TCA_EGRESS_REDIR,
        "ifindex": spec.target,
    }
    actions = nested(
        TCA_ACT_PRIO_1=nested(
            TCA_ACT_KIND="mirred",
            TCA_ACT_COOKIE=_COOKIES[spec.owns_hook],
            TCA_ACT_OPTIONS=nested(TCA_MIRRED_PARMS=mirred),
        )
    )
    options = (
        build(BpfOptions, TCA_BPF_FD=program, TCA_BPF_NAME=_PROGRAM_NAME, TCA_BPF_ACT=actions)
        if spec.uses_bpf_classifier
        else build(U32Options, TCA_U32_SEL=tc.selector(_MATCH_ALL), TCA_U32_ACT=actions)
    )
    flags = netlink.CREATE | netlink.REPLACE
    return encode(options), Request.of(rtnl.RTM_NEWACTION, flags, build(ActionMessage, TCA_ACT_TAB=actions))


def _is_filter(message: Message) -> bool:
    """Exclude the header entry that a dump has for each preference, and u32 hash tables."""
    return uapi.TCA_OPTIONS in tc.tc_attributes(message) and tc.read_filter(message) is not None


def _read_filter(message: Message) -> RedirectSpec:
    """Decode a redirect. Any filter that netqos would not have created gets the target -1."""
    unrecognized = RedirectSpec(target=-1, owns_hook=False)
    spec = tc.read_filter(message)
    if spec is None or spec.protocol != uapi.ETH_P_ALL:
        return unrecognized
    name = tc.filter_options(message).get(uapi.TCA_BPF_NAME)
    uses_bpf = spec.kind == "bpf" and name == _PROGRAM_NAME.encode() + b"\0"
    if not uses_bpf and (spec.kind, spec.matches) != ("u32", _MATCH_ALL):
        return unrecognized
    actions = _actions(message)
    if len(actions) != 1 or actions[0].get(uapi.TCA_ACT_COOKIE) not in _COOKIES.values():
        return unrecognized
    options = attributes(actions[0].get(uapi.TCA_ACT_OPTIONS, b""))
    if uapi.TCA_MIRRED_PARMS not in options:
        return unrecognized
    owns_hook = actions[0][uapi.TCA_ACT_COOKIE] == _COOKIES[True]
    index, *_rest, eaction, target = uapi.MIRRED.unpack_from(options[uapi.TCA_MIRRED_PARMS])
    if (index, eaction) != (_ACTION_INDEXES[owns_hook], uapi.TCA_EGRESS_REDIR):
        return unrecognized
    return RedirectSpec(target=target, owns_hook=owns_hook, uses_bpf_classifier=uses_bpf)


def _actions(message: Message) -> list[Mapping[int, bytes]]:
    listed = tc.filter_options(message).get(_ACTIONS_ATTRIBUTE.get(tc.filter_kind(message), -1), b"")
    return [attributes(action) for _order, action in each_attribute(listed)]


def _skbedit_priorities(message: Message) -> Iterator[int | None]:
    for action in _actions(message):
        if action.get(uapi.TCA_ACT_KIND) != b"skbedit\0":
            continue
        options = attributes(action.get(uapi.TCA_ACT_OPTIONS, b""))
        if _TCA_SKBEDIT_PRIORITY in options:
            yield int.from_bytes(options[_TCA_SKBEDIT_PRIORITY], sys.byteorder)
        elif int.from_bytes(options.get(_TCA_SKBEDIT_FLAGS, b""), sys.byteorder) & _SKBEDIT_F_INHERITDSFIELD:
            yield None
