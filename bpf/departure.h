/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Write a packet's departure time, until which the next fq holds it. */
#pragma once

#include "clock.h"
#include "packet.h"

/* A timestamp this far ahead is a time of day, left over from receiving the packet. */
#define OTHER_CLOCK (365 * 86400 * SECOND)

/* The loader zeroes the number of a helper that the kernel lacks, and the verifier then skips the call. */
const volatile __u32 set_tstamp_helper SEC(".rodata.helpers") = BPF_FUNC_skb_set_tstamp;

/* Write a departure time, or 0 for none. From Linux 5.18 a timestamp has a clock type, without which forwarding erases
 * it and newer kernels log a warning. The helper accepts only IP packets.
 */
static __always_inline void set_departure(struct __sk_buff *skb, __u64 leave)
{
	if (!set_tstamp_helper || bpf_skb_set_tstamp(skb, leave, BPF_SKB_TSTAMP_DELIVERY_MONO))
		ONCE(skb->tstamp) = leave;
}

/* Set the departure time. The sender's own pacing stays, up to the horizon: packets that are stamped far ahead
 * would fill fq, and then leave in one burst.
 */
static __always_inline void stamp(struct __sk_buff *skb, const struct packet *packet, __s64 leave)
{
	__u64 own = skb->tstamp;

	if (own <= packet->now + packet->horizon) {
		if (leave <= own)
			return;
	} else if (own <= packet->now + OTHER_CLOCK) {
		leave = max(leave, packet->now + packet->horizon);
	}
	set_departure(skb, leave);
}

/* Let the packet leave no earlier than `leave`, and return whether that delays it. */
static __always_inline bool postpone(struct __sk_buff *skb, __u64 leave)
{
	if (leave <= skb->tstamp || leave <= bpf_ktime_get_ns())
		return false;
	set_departure(skb, leave);
	return true;
}

/* Check whether an fq follows on the pod's device that the packet is leaving. */
static __always_inline bool has_fq(const struct __sk_buff *skb)
{
	return element(&nq_fq_devices, skb->ifindex);
}
