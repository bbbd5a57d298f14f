// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* The real programs, and both hooks of each direction as one program, because BPF_PROG_TEST_RUN cannot set a tag. */

#include "maps.h"

/* Nor can it choose the cgroup of its socket, so skb->mark stands for that cgroup's id. */
#define bpf_skb_ancestor_cgroup_id(skb, depth) ((depth) == 1 ? (skb)->mark : 0)

#include "netqos.bpf.c"

SEC("tc") int pod_to_wire(struct __sk_buff *skb)
{
	from_pod(skb);
	return to_wire(skb);
}

SEC("tc") int wire_to_pod(struct __sk_buff *skb)
{
	from_wire(skb);
	return to_pod(skb, false);
}

/* Send each repetition of an IPv4 frame to the next address. */
SEC("tc") int new_connection(struct __sk_buff *skb)
{
	struct iphdr *ip = (void *)(long)skb->data + ETH_HLEN;

	if ((void *)(ip + 1) <= (void *)(long)skb->data_end)
		ip->daddr++;
	set_tag(skb, SLOT_NONE);
	return to_wire(skb);
}

/* Send each repetition for a random pod. The lower half of skb->mark is the first slot, and the upper their number. */
SEC("tc") int random_pod(struct __sk_buff *skb)
{
	__u32 first_slot = skb->mark & 0xffff, slots = skb->mark >> 16;

	skb->tstamp = 0;
	set_tag(skb, (first_slot + bpf_get_prandom_u32() % slots) % SLOTS);
	return to_wire(skb);
}

SEC("tc") int nothing(struct __sk_buff *skb)
{
	return PASS;
}
