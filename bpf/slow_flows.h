/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Let the host's slow flows, such as DNS queries and heartbeats, skip the queue of their level.
 *
 * A slow flow is one below a fixed rate. Unlike a thin flow (thin.h), it has a budget that no pod can spend, and that
 * does not depend on what its slot's other flows send. The tc backend has only this kind, and calls it thin.
 *
 * Example: at a total of 1 Gbit/s, the host uploads a backup while the kubelet renews its Lease with 1 kB. That moves
 * the clock of the kubelet's flow 31 ms ahead, where a second is allowed, so the packet leaves at once. The backup has
 * used up its second with its first 32 kB. All slow flows of a slot may send 31 Mbit/s together, which is 1/32 of the total.
 */
#pragma once

#include "clock.h"
#include "packet.h"

/* A flow of the host is slow up to 32 kB/s plus a burst of 32 kB. netqos.model.host_ingress has the same numbers. */
#define SLOW_FLOW_NS_PER_BYTE (SECOND / 32000)
#define SLOW_FLOW_BURST SECOND

/* The largest GSO packet without BIG TCP. */
#define GSO_PACKET_BYTES (64 << 10)

/* Return how far a packet may overdraw the host's budget for slow flows.
 *
 * New or starved uploads are slow too, and can spend the whole budget. So the smaller a packet is, the further it may
 * overdraw, up to a horizon plus a GSO packet's debt. That would be minutes at a tiny total, so it is capped.
 */
static __always_inline __s64 overdraft(const struct policy *policy, __u32 bytes)
{
	__u64 maximum;

	if (bytes >= FULL_PACKET_BYTES)
		return 0;
	maximum = min(policy->horizon + time_of(GSO_PACKET_BYTES, policy->protected_cost), MAX_DEBT);
	return maximum * (FULL_PACKET_BYTES - bytes) / FULL_PACKET_BYTES;
}

/* Check whether an outgoing packet of the host may skip the queue: its flow is slow, and its slot has budget left.
 * That budget is the slot's `minimum`, which otherwise only a rule uses.
 */
VERIFIED_ONCE int is_slow_flow(__u32 point_index, __u32 slot, __u32 hash, __u32 bytes, __s64 now)
{
	const struct policy *policy = element(&nq_policies, point_index);
	struct queue *queue = element(&nq_queues, index_of(slot, TX));
	/* A flow has two clocks, of which the earlier counts. So it stays slow if it shares one with an upload. */
	__s64 *first = element(&nq_senders, hash % SENDERS), *second = element(&nq_senders, (hash >> 16) % SENDERS);
	__s64 lead, clock;
	bool is_slow = false;

	if (!policy || !queue || !first || !second)
		return false;
	clock = min(ONCE(*first), ONCE(*second));
	lead = max(clock - now, 0) + (__s64)bytes * SLOW_FLOW_NS_PER_BYTE;
	if (lead <= SLOW_FLOW_BURST) {
		__s64 credit = overdraft(policy, bytes);

		is_slow = spend(&queue->minimum, now + credit, policy->horizon + credit,
				time_of(bytes, policy->protected_cost));
		if (!is_slow) /* the flow's next packets must not overtake this one */
			lead = SLOW_FLOW_BURST + policy->horizon;
	}
	clock = now + min(lead, 2 * SLOW_FLOW_BURST);
	ONCE(*first) = max(ONCE(*first), clock);
	ONCE(*second) = max(ONCE(*second), clock);
	return is_slow;
}
