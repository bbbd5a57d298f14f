// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* The real shaper on a clock that the test sets. skb->mark is the packet's slot. */

#include "maps.h"

MAP(test_clock, BPF_MAP_TYPE_ARRAY, __u32, __u64, 1, 0);

static __always_inline __u64 virtual_now(void)
{
	const __u64 *now = element(&test_clock, 0);

	return now ? *now : 0;
}

#define bpf_ktime_get_ns() virtual_now()

#include "netqos.bpf.c"

/* The packet's timestamp gives the time of its arrival, and returns that of its departure or of its ACK. */
static __always_inline int arrive(struct __sk_buff *skb, enum direction direction)
{
	struct packet packet = { .slot = skb->mark, .bytes = skb->wire_len };
	__u64 *now = element(&test_clock, 0);
	int verdict;

	if (now)
		*now = skb->tstamp;
	verdict = shape(skb, &packet, 0, direction, true);
	if (direction == RX)
		hold_ack(skb, packet.slot);
	return verdict;
}

SEC("tc") int egress(struct __sk_buff *skb)
{
	return arrive(skb, TX);
}

SEC("tc") int ingress(struct __sk_buff *skb)
{
	return arrive(skb, RX);
}
