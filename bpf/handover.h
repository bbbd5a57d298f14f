/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Pass what the ebpf backend did with an incoming packet to the window program that runs next on the same hook.
 *
 * The two share no map, so the values travel in the packet's control buffer. Its departure time would not do: in the mode
 * `hold` the packet has none. And inside a pod, nothing else shows that a packet came through an uplink.
 */
#pragma once

#include <stdbool.h>
#include <linux/bpf.h>
#include <bpf/bpf_helpers.h>

/* The buffer is otherwise filled with whatever the kernel's last layer left there. */
#define HANDOVER_MARK 0x4e51a7d3

enum { HANDOVER_VALID, HANDOVER_BYTES, HANDOVER_WAIT };

/* The verifier allows only single words of the buffer to be accessed. */
#define HANDOVER(skb, word) (((volatile __u32 *)(skb)->cb)[word])

static __always_inline void hand_over(struct __sk_buff *skb, __u32 wire_bytes, __u32 wait_ns)
{
	HANDOVER(skb, HANDOVER_VALID) = HANDOVER_MARK;
	HANDOVER(skb, HANDOVER_BYTES) = wire_bytes;
	HANDOVER(skb, HANDOVER_WAIT) = wait_ns;
}

/* Return whether the backend has handed this packet over. A later hook on its path will find nothing. */
static __always_inline bool take_over(struct __sk_buff *skb, __u32 *wire_bytes, __u32 *wait_us)
{
	if (HANDOVER(skb, HANDOVER_VALID) != HANDOVER_MARK)
		return false;
	HANDOVER(skb, HANDOVER_VALID) = 0;
	*wire_bytes = HANDOVER(skb, HANDOVER_BYTES);
	*wait_us = HANDOVER(skb, HANDOVER_WAIT) / 1000;
	return true;
}
