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
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import lru_cache
from typing import Final

from pyroute2.netlink import rtnl
from pyroute2.netlink.rtnl.ifinfmsg import ifinfmsg

from netqos.linux import netlink
from netqos.linux.netlink import Message, Request, attribute, attributes, build, encode, nested
from netqos.linux.network.links import IFF_UP, Link
from netqos.linux.traffic_control import tc, tc_requests
from netqos.linux.traffic_control.tc import MANAGED_CLSACT_COOKIE, Filter
from netqos_tc.kernel.tc import htb, uapi
from netqos_tc.kernel.tc.messages import ActionMessage, BpfOptions, U32Options
from netqos_tc.model.handles import IFB_INDEX, LIMITER_PREFERENCE, MARK, REDIRECT_HANDLE, REDIRECT_PREFERENCE
from netqos_tc.model.specs import LinkSpec, RedirectSpec, U32Match

# Both are keyed by whether netqos created the clsact qdisc.
_COOKIES: Final = {False: b"netqos", True: MANAGED_CLSACT_COOKIE}
_ACTION_INDEXES: Final = {False: 0x4E520001, True: 0x4E520002}

_PREFERENCES: Final = {"egress": REDIRECT_PREFERENCE, "ingress": LIMITER_PREFERENCE}

_PROGRAM_NAME: Final = "netqos 2"
"""The filter's program name. The number is the version of the program's logic."""

_MATCH_ALL: Final = (U32Match(value=0, mask=0, offset=0),)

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
    requests = [tc_requests.delete_clsact(ifindex)] if existing.has_foreign_hook else []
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


def make_redirect(ifindex: int, spec: RedirectSpec, program: int = -1) -> list[Request]:
    """Create the redirect filter, then replace its shared action. `program` is the BPF classifier's descriptor."""
    options, replace_action = _encode_redirect(spec, program, _ACTION_INDEXES[spec.owns_hook])
    return [_make_filter(ifindex, "egress", spec, options), replace_action]


def make_ingress_redirect(ifindex: int, spec: RedirectSpec, program: int) -> Request:
    """Create a redirect with an action of its own on the ingress hook, where a workload's egress arrives."""
    return _make_filter(ifindex, "ingress", spec, _encode_redirect(spec, program, 0)[0])


def _make_filter(ifindex: int, hook: str, spec: RedirectSpec, options: bytes) -> Request:
    return tc_requests.request(
        rtnl.RTM_NEWTFILTER,
        netlink.CREATE | netlink.EXCLUSIVE,
        ifindex,
        handle=REDIRECT_HANDLE if spec.uses_bpf_classifier else 0,
        parent=tc.HOOKS[hook],
        info=tc_requests.filter_info(_PREFERENCES[hook], tc.ALL_PROTOCOLS),
        kind="bpf" if spec.uses_bpf_classifier else "u32",
        options=options,
    )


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
    return tc.decode_action_bytes(attribute(message.body, uapi.TCA_ACT_TAB, uapi.TCAMSG_SIZE))


def delete_redirect(ifindex: int, hook: str = "egress") -> Request:
    """Delete a hook's filters that have the redirect's preference, whatever their protocol."""
    info = tc_requests.filter_info(_PREFERENCES[hook], 0)
    return tc_requests.request(rtnl.RTM_DELTFILTER, 0, ifindex, parent=tc.HOOKS[hook], info=info)


def read_redirect(entries: Iterable[Filter]) -> RedirectSpec | None:
    """Decode the filter that has the redirect's preference, or return None if there is none."""
    filters = [entry for entry in entries if entry.preference == REDIRECT_PREFERENCE and entry.sees_packets]
    if not filters:
        return None
    cookies = {action.cookie for entry in filters for action in entry.actions}
    return replace(
        _read_filter(filters[0]),
        more=len(filters) - 1,
        is_marked=not cookies.isdisjoint(_COOKIES.values()),
        owns_hook=_COOKIES[True] in cookies,
        has_shared_handle=filters[0].handle == tc.SHARED_HANDLE,
    )


def is_ingress_redirect(entry: Filter) -> bool:
    """Check whether a filter has the preference and cookie that `make_ingress_redirect` gives it."""
    cookies = (action.cookie for action in entry.actions)
    return entry.preference == LIMITER_PREFERENCE and any(cookie in _COOKIES.values() for cookie in cookies)


def preferences(entries: Iterable[Filter]) -> tuple[int, ...]:
    """Return the preferences of foreign filters, in the order in which they run."""
    return tuple(sorted({entry.preference for entry in entries} - {REDIRECT_PREFERENCE}))


def edits(entries: Iterable[Filter]) -> tuple[PriorityEdit, ...]:
    """Return the priorities that foreign filters set with skbedit, in the order in which the filters run."""
    priority_edits = {
        (entry.preference, priority) for entry in entries for priority in _skbedit_priorities(entry)
    }
    foreign = (edit for edit in priority_edits if edit[0] != REDIRECT_PREFERENCE)
    return tuple(sorted(foreign, key=lambda edit: (edit[0], edit[1] or -1)))


@lru_cache(maxsize=16)
def _encode_redirect(spec: RedirectSpec, program: int, action_index: int) -> tuple[bytes, Request]:
    """Encode the filter's options and the request that replaces its action. Index 0 lets the kernel choose one."""
    mirred = {
        "index": action_index,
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
        else build(U32Options, TCA_U32_SEL=htb.selector(_MATCH_ALL), TCA_U32_ACT=actions)
    )
    flags = netlink.CREATE | netlink.REPLACE
    return encode(options), Request.of(rtnl.RTM_NEWACTION, flags, build(ActionMessage, TCA_ACT_TAB=actions))


def _read_filter(entry: Filter) -> RedirectSpec:
    """Decode a redirect. Any filter that netqos would not have created gets the target -1."""
    unrecognized = RedirectSpec(target=-1, owns_hook=False)
    spec = htb.filter_spec(entry)
    uses_bpf = entry.program == _PROGRAM_NAME
    if spec is None or spec.protocol != tc.ALL_PROTOCOLS or len(entry.actions) != 1:
        return unrecognized
    if not uses_bpf and (spec.kind, spec.matches) != ("u32", _MATCH_ALL):
        return unrecognized
    cookie = entry.actions[0].cookie
    mirred = entry.actions[0].mirred
    owns_hook = cookie == _COOKIES[True]
    if cookie not in _COOKIES.values() or mirred is None:
        return unrecognized
    if (mirred.number, mirred.mode) != (_ACTION_INDEXES[owns_hook], uapi.TCA_EGRESS_REDIR):
        return unrecognized
    return RedirectSpec(target=mirred.target, owns_hook=owns_hook, uses_bpf_classifier=uses_bpf)


def _skbedit_priorities(entry: Filter) -> Iterator[int | None]:
    for options in (attributes(action.options) for action in entry.actions if action.kind == "skbedit"):
        if _TCA_SKBEDIT_PRIORITY in options:
            yield int.from_bytes(options[_TCA_SKBEDIT_PRIORITY], sys.byteorder)
        elif int.from_bytes(options.get(_TCA_SKBEDIT_FLAGS, b""), sys.byteorder) & _SKBEDIT_F_INHERITDSFIELD:
            yield None
