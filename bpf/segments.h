/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Count the segments of a GSO or GRO packet.
 *
 * A packet that a hypervisor has merged has a segment size but no count (virtio_net_hdr_to_skb()), and so has one that
 * another program has encapsulated (bpf_skb_net_grow()). Before Linux 6.19, the count is still missing on the tc hooks.
 * skb->wire_len is right on egress, because qdisc_pkt_len_init() does the same division for itself.
 */
#pragma once

#include "clock.h"
#include "tunnels.h"

#define MAX_SEGMENTS 0xffff

/* Return the number of packets on the wire, which is at least 1. */
VERIFIED_ONCE __u32 count_segments(struct __sk_buff *skb, __u32 network_offset)
{
	__u32 segment_bytes = skb->gso_size;
	__u32 segments = skb->gso_segs;
	struct headers headers;

	if (segments || !segment_bytes)
		return segments ?: 1;
	parse(skb, network_offset, &headers);
	parse_inner(skb, &headers);
	if (skb->len <= headers.payload_offset)
		return 1;
	return min((skb->len - headers.payload_offset - 1) / segment_bytes + 1, MAX_SEGMENTS);
}
