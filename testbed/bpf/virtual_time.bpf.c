// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* The real shaper on a clock that the test sets. skb->mark is the packet's slot. */

#include "clock.h"

#define ACK_MARK (1 << 16) /* above the slot's bits */
#define PORTS_OFFSET 34 /* after Ethernet and IPv4 */

MAP(test_clock, BPF_MAP_TYPE_ARRAY, __u32, __u64, 1, 0);

static __always_inline __u64 virtual_now(void)
{
	const __u64 *now = element(&test_clock, 0);

	return now ? *now : 0;
}

/* The kernel's hash has a new seed at each boot. With the two ports in its place, the test decides which flows collide. */
static __always_inline __u32 ports_as_hash(struct __sk_buff *skb)
{
	const __be32 *ports = (void *)(long)ONCE(skb->data) + PORTS_OFFSET;

	return (void *)(ports + 1) <= (void *)(long)ONCE(skb->data_end) ? __builtin_bswap32(*ports) : 0;
}

#define bpf_ktime_get_ns() virtual_now()
#define bpf_get_hash_recalc(skb) ports_as_hash(skb)

#include "netqos.bpf.c"

/* The packet's timestamp gives the time of its arrival, and returns that of its departure or of its ACK. */
static __always_inline int arrive(struct __sk_buff *skb, enum direction direction)
{
	struct packet packet = { .slot = skb->mark, .is_ack = skb->mark & ACK_MARK, .bytes = skb->wire_len };
	__u64 *now = element(&test_clock, 0);
	int verdict;

	if (now)
		*now = skb->tstamp;
	verdict = shape(skb, &packet, 0, direction, true);
	if (direction == RX)
		postpone(skb, slot_hold(packet.slot));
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
