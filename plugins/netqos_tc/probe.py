"""What this host can do, found out by trying, never by versions. Three-valued: yes, no, or it could not be told.

What the kernel can do, tried. Three-valued: yes, no, or it could not be told.

It is tried in a network namespace made for it, in a thread that ends with it. Where that is not allowed, a request
that must fail is sent instead: a known kind with broken options is refused as EINVAL, an unknown kind as ENOENT, and
nothing is changed either way. Loading the BPF classifier needs no namespace, so that is always tried.
"""

from __future__ import annotations

import ctypes
import enum
import errno
import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from netqos.backend import Capabilities, NftRunner
from netqos.errors import NetqosError
from netqos.linux import netlink
from netqos.linux.netlink import Channel, Refused, Request
from netqos.model.health import Finding, error, info, warning
from netqos.model.levels import Direction
from netqos.model.plan import Failure
from netqos_tc import probe_nft
from netqos_tc.classifier.owners import Told
from netqos_tc.htb.tree import CONTROL_FILTERS, root_spec
from netqos_tc.kernel import leaf_qdiscs, tc
from netqos_tc.kernel import redirect as kernel_redirect
from netqos_tc.kernel.redirect import Chooser
from netqos_tc.model import handles
from netqos_tc.model.edits import Edit
from netqos_tc.model.specs import FQ_CODEL, TBF, ClassSpec, LeafQueueSpec, LinkSpec, RedirectSpec, TableSpec
from netqos_tc.plan.desired import Facilities

_CLONE_NEWNET: Final = 0x40000000  # include/uapi/linux/sched.h
_LOOPBACK: Final = 1
_UNKNOWN_KIND: Final = errno.ENOENT
_FAILS_CLOSED: Final = (
    f"if {handles.IFB_NAME} is deleted, packets to workloads are dropped until netqosd recreates it"
)


class Answer(enum.Enum):
    """Whether a thing works here."""

    YES = "yes"
    NO = "no"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class Trials:
    """What was tried in the kernel; `may_write`: this process has the right to configure the network."""

    may_write: Answer
    htb: Answer
    bfifo: Answer
    u32: Answer
    ifb: Answer
    redirect: Answer
    choosy: Answer
    fails_open: bool
    fq_codel: Answer
    tbf: Answer = Answer.UNKNOWN

    @property
    def ingress(self) -> bool:
        """Whether ingress may be shaped: no part of it is known to be missing."""
        return Answer.NO not in {self.ifb, self.redirect}


def try_kernel(route: Channel) -> Trials:
    """Try in a namespace of its own, and where that is forbidden by requests that are refused either way."""
    no_options = tc.make_qdisc(_LOOPBACK, parent=handles.PARENT_ROOT, handle=0, kind="htb", options=b"")
    short_options = tc.make_qdisc(
        _LOOPBACK, parent=handles.PARENT_ROOT, handle=0, kind="bfifo", options=b"\0"
    )
    no_flows = tc.make_qdisc(
        _LOOPBACK, parent=handles.PARENT_ROOT, handle=0, kind=FQ_CODEL, options=leaf_qdiscs.impossible()
    )
    no_rate = tc.make_qdisc(_LOOPBACK, parent=handles.PARENT_ROOT, handle=0, kind=TBF, options=b"")
    invalid = (no_options, short_options, no_flows, no_rate)
    htb, bfifo, fq_codel, tbf = route.write([_exclusive(one) for one in invalid])
    aside = _in_new_namespace(_try_objects) or {}
    can_load, fails_open = kernel_redirect.loadable()
    return Trials(
        may_write=Answer.NO if _code(htb) == errno.EPERM else Answer.YES,
        htb=aside.get("htb", _from_refusal(htb)),
        bfifo=aside.get("bfifo", _from_refusal(bfifo)),
        u32=aside.get("u32", Answer.UNKNOWN),
        ifb=aside.get("ifb", Answer.UNKNOWN),
        redirect=aside.get("redirect", Answer.UNKNOWN),
        choosy=aside.get("choosy", Answer.YES if can_load else Answer.NO),
        fails_open=fails_open,
        fq_codel=_from_refusal(fq_codel),
        tbf=_from_refusal(tbf),
    )


def is_classifier_refused(failure: Failure) -> bool:
    """Check whether a write failed because the kernel lacks cls_bpf, which no trial shows without a namespace."""
    edit = failure.operation.payload
    is_classifier = isinstance(edit, Edit) and isinstance(edit.after, RedirectSpec) and edit.after.is_choosy
    return is_classifier and failure.code == errno.errorcode[_UNKNOWN_KIND]


def _exclusive(request: Request) -> Request:
    return Request(request.type, netlink.CREATE | netlink.EXCLUSIVE, request.body)


def _code(refused: Refused | None) -> int:
    return refused.code if refused is not None else 0


def _from_refusal(refused: Refused | None) -> Answer:
    """Broken options of a known kind are EINVAL, an unknown kind is ENOENT; anything else tells nothing."""
    return {errno.EINVAL: Answer.YES, _UNKNOWN_KIND: Answer.NO}.get(_code(refused), Answer.UNKNOWN)


def _try_objects() -> dict[str, Answer]:
    """Make one of each on the loopback device of a namespace that nobody uses."""
    leaf = ClassSpec(parent=handles.ROOT, rate=1000, ceil=1000, buffer=100, cbuffer=100, prio=0, quantum=1500)
    route = Channel.route()
    try:
        htb, _leaf, bfifo, u32 = route.write(
            [
                tc.make_root(_LOOPBACK, root_spec(_LOOPBACK)),
                tc.make_class(_LOOPBACK, handles.UNKNOWN, leaf),
                leaf_qdiscs.make(_LOOPBACK, handles.UNKNOWN, LeafQueueSpec(limit=1500)),
                tc.make_filter(_LOOPBACK, 1, CONTROL_FILTERS[1]),
            ]
        )
        ingress = _try_ingress(route)
    finally:
        route.close()
    if htb is not None:
        return {"htb": Answer.NO} if htb.code == _UNKNOWN_KIND else {}
    return {"htb": Answer.YES, "bfifo": _answer(bfifo), "u32": _answer(u32), **ingress}


def _try_ingress(route: Channel) -> dict[str, Answer]:
    """Make an IFB with the index that ours has, and lead another device to it."""
    redirect = RedirectSpec(target=handles.IFB_INDEX, owns_hook=True)
    made = route.write(kernel_redirect.make_link(handles.IFB_INDEX, LinkSpec()))
    if any(made):
        return {"ifb": Answer.NO}
    requests = [kernel_redirect.make_hook(_LOOPBACK), *kernel_redirect.make_redirect(_LOOPBACK, redirect)]
    led = zip(requests, route.write(requests), strict=True)
    is_refused = any(
        one is not None and not kernel_redirect.is_needless(request, one.code) for request, one in led
    )
    found = {"ifb": Answer.YES, "redirect": Answer.NO if is_refused else Answer.YES}
    return found | {"choosy": _try_chooser(route)}


def _try_chooser(route: Channel) -> Answer:
    """Lead only what the program chooses, in place of everything."""
    program = Chooser()
    try:
        redirect = RedirectSpec(target=handles.IFB_INDEX, owns_hook=True, is_choosy=True)
        made, _action = kernel_redirect.make_redirect(_LOOPBACK, redirect, program.descriptor())
        return _answer(route.write([kernel_redirect.delete_redirect(_LOOPBACK), made])[1])
    except OSError:
        return Answer.NO
    finally:
        program.close()


def _answer(refused: Refused | None) -> Answer:
    return Answer.YES if refused is None else Answer.NO


def _in_new_namespace(work: Callable[[], dict[str, Answer]]) -> dict[str, Answer] | None:
    """The result of `work` in a new network namespace, None where none may be made."""
    results: list[dict[str, Answer]] = []

    def enter() -> None:
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.unshare(_CLONE_NEWNET) == 0:
            try:
                results.append(work())
            except (NetqosError, OSError):
                return

    thread = threading.Thread(target=enter, name="netqos-tc-probe", daemon=True)
    thread.start()
    thread.join()
    return results[0] if results else None


def trials_findings(trials: Trials) -> list[Finding]:
    """What is to be said of what this kernel lacks."""
    found = []
    if trials.may_write is Answer.NO:
        found.append(
            error(
                "no-right",
                "backend tc",
                "this process may not configure the network",
                hint="run it as root or with CAP_NET_ADMIN in the node's network namespace",
            )
        )
    if trials.htb is Answer.NO:
        found.append(_missing("sch_htb", "CONFIG_NET_SCH_HTB", "nothing can be shaped"))
    if trials.bfifo is Answer.NO:
        found.append(_missing("bfifo", "CONFIG_NET_SCH_FIFO", "queues cannot be kept short"))
    if trials.tbf is Answer.NO:
        found.append(_no_tbf())
    if trials.ifb is Answer.NO:
        found.append(_no_ingress("ifb", "it has no IFB", "modprobe ifb numifbs=0 (CONFIG_IFB)"))
    if trials.redirect is Answer.NO:
        hint = "modprobe act_mirred cls_u32 (CONFIG_NET_CLS_ACT, CONFIG_NET_ACT_MIRRED, CONFIG_NET_CLS_U32)"
        found.append(_no_ingress("mirred", "nothing can be redirected at a device's egress", hint))
    if trials.ingress and trials.may_write is Answer.YES:
        found += _classifier_findings(trials)
    if trials.u32 is Answer.NO:
        found.append(
            warning(
                "no-u32",
                "backend tc",
                "not enforced: a leaf of their own for ARP, LLDP, LACP and DHCP; they share the unknown leaf",
                hint="modprobe cls_u32 (CONFIG_NET_CLS_U32)",
            )
        )
    elif trials.u32 is Answer.UNKNOWN and trials.may_write is Answer.YES:
        found.append(
            info("u32-unknown", "backend tc", "whether cls_u32 is there shows when the first filter is made")
        )
    return found


def _no_tbf() -> Finding:
    return warning(
        "no-tbf",
        "backend tc",
        "sch_tbf is missing: under a limit below 28 Mbit/s, a pod's upload slows its download and the reverse",
        hint="modprobe sch_tbf (CONFIG_NET_SCH_TBF)",
    )


def _no_ingress(part: str, reason: str, hint: str) -> Finding:
    message = f"not enforced: ingress; this kernel cannot do it: {reason}. Egress is shaped all the same"
    return warning(f"no-{part}", "backend tc", message, hint=hint)


def _classifier_findings(trials: Trials) -> list[Finding]:
    if trials.choosy is Answer.NO:
        return [no_program()]
    return [] if trials.fails_open else [_no_fail_open()]


def no_program() -> Finding:
    """Report that ingress is redirected by u32 instead of the BPF classifier."""
    return info(
        "no-program",
        "backend tc",
        f"the BPF classifier is unavailable: {_FAILS_CLOSED}; traffic within the node also passes the IFB, unshaped",
        hint="grant netqosd CAP_BPF and allow the bpf system call; the kernel needs CONFIG_NET_CLS_BPF",
    )


def _no_fail_open() -> Finding:
    return info(
        "no-fail-open",
        "backend tc",
        f"this kernel has no bpf_check_mtu, so the BPF classifier cannot fail open: {_FAILS_CLOSED}",
        hint="use Linux 5.12 or newer, or run `netqosctl cleanup` instead of deleting the device",
    )


def _missing(module: str, option: str, consequence: str) -> Finding:
    return error(
        f"no-{module.removeprefix('sch_')}",
        "backend tc",
        f"unavailable: {module} is missing, {consequence}",
        hint=f"modprobe {module} ({option})",
    )


def probe(
    route: Channel,
    nft: Callable[[], NftRunner],
    *,
    table: TableSpec | None = None,
    has_net_cls: bool = False,
) -> tuple[Capabilities, Facilities]:
    """What the backend can do here; nothing outlives the call.

    `table` is our table where it is there: a whole one proves what nft can do, so that a restart writes nothing.
    With `has_net_cls` (cgroup v1) packets are classified by net_cls.classid, so the cgroup v2 match is not needed.
    """
    tried = try_kernel(route)
    begins_at = probe_nft.begins_at(probe_nft.mountinfo())
    told, sources, nft_findings = probe_nft.proven(table, begins_at) or probe_nft.try_nft(nft, begins_at)
    if has_net_cls:
        nft_findings = tuple(one for one in nft_findings if one.code != "no-socket-cgroup")
    findings = (*trials_findings(tried), *nft_findings)
    is_available = Answer.NO not in {tried.may_write, tried.htb, tried.bfifo} and told is not None
    told = told or Told(cgroups=False)
    capabilities = Capabilities(
        available=is_available,
        enforces=_directions(tried) if is_available else frozenset(),
        apart=frozenset({Direction.RX}),
        lends=True,
        limits=True,
        rules=is_available,
        findings=findings,
    )
    return capabilities, Facilities(
        u32=tried.u32 is not Answer.NO,
        cgroups=told.cgroups,
        begins_at=told.begins_at,
        ingress=tried.ingress,
        sources=sources,
        choosy=tried.choosy is Answer.YES,
        fq_codel=tried.fq_codel is Answer.YES,
        tbf=tried.tbf is not Answer.NO,
    )


def _directions(tried: Trials) -> frozenset[Direction]:
    return frozenset(Direction) if tried.ingress else frozenset({Direction.TX})
