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

IFINFOMSG: Final = struct.Struct("=BxHiII")
"""struct ifinfomsg: family, type, ifindex, flags, change."""
IFLA_IFNAME: Final = 3
IFLA_MTU: Final = 4
IFLA_MASTER: Final = 10
IFLA_TXQLEN: Final = 13
IFLA_LINKINFO: Final = 18
IFLA_IFALIAS: Final = 20
IFLA_LINK_NETNSID: Final = 37
IFLA_INFO_KIND: Final = 1
IFLA_INFO_DATA: Final = 2
IFLA_BR_NF_CALL: Final = {4: 36, 6: 37}
"""IFLA_BR_NF_CALL_IPTABLES and IFLA_BR_NF_CALL_IP6TABLES, by IP version."""
IFF_UP: Final = 0x1
IFF_LOOPBACK: Final = 0x8
RTEXT_FILTER_SKIP_STATS: Final = 8

IF_STATS_MSG_SIZE: Final = 12
IFLA_STATS_LINK_64: Final = 1
LINK_STATS64: Final = struct.Struct("=4Q")
"""The start of struct rtnl_link_stats64: rx_packets, tx_packets, rx_bytes, tx_bytes."""

RTMSG: Final = struct.Struct("=BBBBBBBBI")
"""struct rtmsg: family, dst_len, src_len, tos, table, protocol, scope, type, flags."""
RTA_DST: Final = 1
RTA_OIF: Final = 4
RTA_PRIORITY: Final = 6
RTA_MULTIPATH: Final = 9
RTNEXTHOP: Final = struct.Struct("=HBBi")
"""struct rtnexthop: length, flags, hops, ifindex."""
RT_TABLE_MAIN: Final = 254
RTN_UNICAST: Final = 1
RTNH_F_DEAD: Final = 1

NDMSG: Final = struct.Struct("=BxxxiHBB")
"""struct ndmsg: family, ifindex, state, flags, type."""
NDA_DST: Final = 1
NDA_LLADDR: Final = 2
NUD_FAILED: Final = 0x20
NUD_PERMANENT: Final = 0x80
