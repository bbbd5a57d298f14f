/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Charge traffic between two pods of the node to the sender's and the receiver's limit, and to no level. */
#pragma once

#include "shaping.h"

/* The limit of one of the two pods. `slot` is NULL if none applies. */
struct side {
	const struct slot *slot;
	struct queue *queue;
	struct counters *counters;
	__s64 horizon;
	__s64 burst;
};

/* Find the limit of a pod, or of a rule's pod. */
static __always_inline void find_side(struct side *side, __u32 number, enum direction direction)
{
	const struct slot *slot = element(&nq_slots, index_of(number, direction));
	struct allowance allowance = {};
	const struct policy *policy;

	if (slot && slot->parent) {
		number = slot->parent;
		slot = element(&nq_slots, index_of(number, direction));
	}
	if (!slot || !slot->limits_local || !slot->limit_cost)
		return;
	policy = element(&nq_policies, index_of(0, direction));
	side->queue = element(&nq_queues, index_of(number, direction));
	side->counters = element(&nq_counters, index_of(number, direction));
	if (!policy || !side->queue || !side->counters)
		return;
	/* Traffic through the uplink shares the clock, and would be shut out by a longer queue than its own. */
	side->horizon = horizon_of_limit(policy, slot);
	find_allowance(&allowance, slot, index_of(number, direction), 0);
	side->burst = allowance.burst;
	side->slot = slot;
}

static __always_inline __s64 side_wait(struct packet *packet, const struct side *side)
{
	if (!side->slot)
		return 0;
	packet->horizon = side->horizon;
	return limit_wait(packet, side->slot, side->queue, false);
}

/* Count the packet where it waits or is dropped, and charge it unless either side dropped it. */
static __always_inline void settle(const struct packet *packet, const struct side *side, __s64 wait, bool is_dropped)
{
	if (!side->slot || (is_dropped && wait != DROP))
		return;
	if (!is_dropped)
		charge_limit(side->slot, side->queue, packet->bytes, packet->now - side->burst);
	count(side->counters, packet->bytes, packet->segments, wait);
}

/* Shape a packet from the slot `sender` to `packet->slot`, and return the verdict. It waits if an fq follows. */
static __always_inline int shape_local(struct __sk_buff *skb, struct packet *packet, __u32 sender, bool can_stamp)
{
	struct side from = {}, to = {};
	__s64 egress_wait, ingress_wait;
	bool is_dropped;

	find_side(&from, sender, TX);
	find_side(&to, packet->slot, RX);
	if (!from.horizon && !to.horizon) /* not the pointers: clang would OR them, which the verifier refuses */
		return PASS;
	packet->now = bpf_ktime_get_ns();
	egress_wait = side_wait(packet, &from);
	ingress_wait = side_wait(packet, &to);
	is_dropped = egress_wait == DROP || ingress_wait == DROP;
	settle(packet, &from, egress_wait, is_dropped);
	settle(packet, &to, ingress_wait, is_dropped);
	if (is_dropped)
		return TC_ACT_SHOT;
	if (can_stamp && (egress_wait || ingress_wait))
		stamp(skb, packet, packet->now + max(egress_wait, ingress_wait));
	return PASS;
}
