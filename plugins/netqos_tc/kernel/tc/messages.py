"""Variants of pyroute2's message classes, for what its own classes cannot encode.

They reuse pyroute2's field lists but do not inherit from its classes: pyroute2 compiles `nla_map` once per class,
and a subclass would silently use the table of a parent that was compiled first.
"""

# pyroute2 has no type annotations, so its base classes are Any.
# mypy: disable-error-code="misc"

from __future__ import annotations

from pyroute2.netlink import NLA_F_NESTED, nla, nlmsg
from pyroute2.netlink.nfnetlink import nfgen_msg
from pyroute2.netlink.rtnl.tcmsg import act_mirred, cls_u32, sched_htb, sched_tbf


class HtbOptions(nla):
    """HTB options without the rate tables, which pyroute2 computes for each class and the kernel does not need."""

    nla_map = (
        (1, "TCA_HTB_PARMS", "Parms"),
        (2, "TCA_HTB_INIT", "htb_glob"),
        (6, "TCA_HTB_RATE64", "uint64"),
        (7, "TCA_HTB_CEIL64", "uint64"),
    )
    htb_glob = sched_htb.options.htb_glob

    class Parms(nla):
        """struct tc_htb_opt."""

        fields = sched_htb.options.htb_parms.fields


class TbfOptions(nla):
    """tbf options with a 64-bit rate and a burst in bytes, and without rate tables."""

    nla_map = ((1, "TCA_TBF_PARMS", "Parms"), (4, "TCA_TBF_RATE64", "uint64"), (6, "TCA_TBF_BURST", "uint32"))

    class Parms(nla):
        """struct tc_tbf_qopt."""

        fields = sched_tbf.options.tbf_parms.fields


class FifoOptions(nla):
    """struct tc_fifo_qopt, whose limit is unsigned."""

    fields = (("limit", "I"),)


class Actions(nla):
    """A list of one mirred action. pyroute2's own action class has no cookie."""

    nla_flags = NLA_F_NESTED
    nla_map = ((1, "TCA_ACT_PRIO_1", "Action"),)

    class Action(nla):
        """The action."""

        nla_flags = NLA_F_NESTED
        nla_map = (
            (1, "TCA_ACT_KIND", "asciiz"),
            (2, "TCA_ACT_OPTIONS", "mirred"),
            (3, "TCA_ACT_INDEX", "uint32"),
            (6, "TCA_ACT_COOKIE", "cdata"),
        )
        mirred = act_mirred.options


class ActionMessage(nlmsg):
    """struct tcamsg, which pyroute2 lacks."""

    fields = (("family", "B"), ("pad1", "B"), ("pad2", "H"))
    nla_map = ((1, "TCA_ACT_TAB", "actions"),)
    actions = Actions


class U32Key(nla):
    """struct tc_u32_key."""

    fields = cls_u32.options.u32_sel.u32_key.fields


class U32Options(nla):
    """u32 options that take keys as given. pyroute2's selector realigns them, so they would read back changed."""

    nla_map = (
        (1, "TCA_U32_CLASSID", "uint32"),
        (5, "TCA_U32_SEL", "Selector"),
        (7, "TCA_U32_ACT", "actions"),
    )
    actions = Actions

    class Selector(nla):
        """struct tc_u32_sel, followed by its encoded keys."""

        fields = (*cls_u32.options.u32_sel.fields, ("encoded_keys", "s"))


class BpfOptions(nla):
    """cls_bpf options."""

    nla_map = ((1, "TCA_BPF_ACT", "actions"), (6, "TCA_BPF_FD", "int32"), (7, "TCA_BPF_NAME", "asciiz"))
    actions = Actions


class NftObjectMessage(nfgen_msg):
    """A request for stateful nftables objects, such as counters, which pyroute2 lacks."""

    nla_map = ((1, "NFTA_OBJ_TABLE", "asciiz"), (2, "NFTA_OBJ_NAME", "asciiz"), (3, "NFTA_OBJ_TYPE", "be32"))
