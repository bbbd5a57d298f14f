"""Attribute numbers and struct layouts for decoding rtnetlink replies.

They are from include/uapi/linux/{rtnetlink,pkt_sched,pkt_cls,neighbour}.h.
"""

from __future__ import annotations

import struct
from typing import Final

TCA_HTB_PARMS: Final = 1
TCA_HTB_INIT: Final = 2
TCA_HTB_RATE64: Final = 6
TCA_HTB_CEIL64: Final = 7
HTB_OPT: Final = struct.Struct("=8xI8xIIIIII")
"""struct tc_htb_opt: rate, ceil, buffer, cbuffer, quantum, level, prio."""
HTB_GLOB: Final = struct.Struct("=IIIII")
"""struct tc_htb_glob: version, rate2quantum, defcls, debug, direct_pkts."""
TC_LINKLAYER_ETHERNET: Final = 1

TCA_U32_CLASSID: Final = 1
TCA_U32_DIVISOR: Final = 4
U32_SEL: Final = struct.Struct("=BBBxHHhhI")
"""struct tc_u32_sel, whose third field counts the keys that follow it."""

TCAMSG_SIZE: Final = 4
TCA_ACT_TAB: Final = 1
TC_ACT_STOLEN: Final = 4
TCA_EGRESS_REDIR: Final = 1
