"""Attribute numbers and struct layouts for decoding rtnetlink replies.

They are from include/uapi/linux/{rtnetlink,pkt_sched,pkt_cls,gen_stats,if_link,neighbour}.h.
"""

from __future__ import annotations

import struct
from typing import Final

TCMSG: Final = struct.Struct("=B3xiIII")
"""struct tcmsg: family, ifindex, handle, parent, info."""
TCA_KIND: Final = 1
TCA_OPTIONS: Final = 2
TCA_STATS2: Final = 7
TCA_STAB: Final = 8
TCA_CHAIN: Final = 11
TCA_EGRESS_BLOCK: Final = 14

TCA_HTB_PARMS: Final = 1
TCA_HTB_INIT: Final = 2
TCA_HTB_RATE64: Final = 6
TCA_HTB_CEIL64: Final = 7
HTB_OPT: Final = struct.Struct("=8xI8xIIIIII")
"""struct tc_htb_opt: rate, ceil, buffer, cbuffer, quantum, level, prio."""
HTB_GLOB: Final = struct.Struct("=IIIII")
"""struct tc_htb_glob: version, rate2quantum, defcls, debug, direct_pkts."""
TC_LINKLAYER_ETHERNET: Final = 1

TCA_STATS_BASIC: Final = 1
TCA_STATS_QUEUE: Final = 3
STATS_BASIC: Final = struct.Struct("=QI")
"""struct gnet_stats_basic: bytes, packets."""
STATS_QUEUE: Final = struct.Struct("=IIIII")
"""struct gnet_stats_queue: qlen, backlog, drops, requeues, overlimits."""

TCA_U32_CLASSID: Final = 1
TCA_U32_DIVISOR: Final = 4
TCA_U32_SEL: Final = 5
U32_SEL: Final = struct.Struct("=BBBxHHhhI")
"""struct tc_u32_sel, whose third field counts the keys that follow it."""
TCA_BPF_NAME: Final = 7

TCAMSG_SIZE: Final = 4
TCA_ACT_TAB: Final = 1
TCA_ACT_KIND: Final = 1
TCA_ACT_OPTIONS: Final = 2
TCA_ACT_STATS: Final = 4
TCA_ACT_COOKIE: Final = 6
TCA_MIRRED_PARMS: Final = 2
MIRRED: Final = struct.Struct("=IIiiiiI")
"""struct tc_mirred: index, capab, action, refcnt, bindcnt, eaction, ifindex."""
TC_ACT_STOLEN: Final = 4
TCA_EGRESS_REDIR: Final = 1

TC_H_CLSACT: Final = 0xFFFFFFF1
CLSACT_INGRESS: Final = 0xFFFFFFF2
CLSACT_EGRESS: Final = 0xFFFFFFF3
ETH_P_ALL: Final = 0x0003

NDMSG: Final = struct.Struct("=BxxxiHBB")
"""struct ndmsg: family, ifindex, state, flags, type."""
NDA_DST: Final = 1
NDA_LLADDR: Final = 2
NUD_FAILED: Final = 0x20
NUD_PERMANENT: Final = 0x80
