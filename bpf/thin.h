/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Tell thin flows, such as DNS queries and heartbeats, from the bulk flows of the host or of the same pod. */
#pragma once

#include "clock.h"

/* A flow is thin up to 32 kB/s plus a burst of 32 kB. netqos.model.host_ingress has the same numbers. */
#define THIN_FLOW_NS_PER_BYTE (SECOND / 32000)
#define THIN_FLOW_BURST SECOND

/* Bulk data fills its packets, which are then at least IPv6's minimum MTU. A pod's flow of smaller ones is thin up to
 * this many times the rate.
 */
#define FULL_PACKET_BYTES 1280
#define SMALL_PACKET_FACTOR 8

/* A slot's thin flows may send this part of what its other flows do, and save up to two bursts. */
#define THIN_FLOWS_PART 4
#define THIN_FLOWS_BYTES (64 << 10)

/* The largest GSO packet without BIG TCP. */
#define GSO_PACKET_BYTES (64 << 10)

/* Return how far a packet may overdraw the host's budget for thin flows.
 *
 * New or starved uploads are thin too, and can spend the whole budget. So the smaller a packet is, the further it may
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

/* Check whether an outgoing packet of the host may skip the queue: its flow is thin, and its slot has budget left. */
VERIFIED_ONCE int is_thin_flow(__u32 point_index, __u32 slot, __u32 hash, __u32 bytes, __s64 now)
{
	const struct policy *policy = element(&nq_policies, point_index);
	struct queue *queue = element(&nq_queues, index_of(slot, TX));
	/* A flow has two clocks, of which the earlier counts. So it stays thin if it shares one with an upload. */
	__s64 *first = element(&nq_senders, hash % SENDERS), *second = element(&nq_senders, (hash >> 16) % SENDERS);
	__s64 lead, clock;
	bool is_thin = false;

	if (!policy || !queue || !first || !second)
		return false;
	clock = min(ONCE(*first), ONCE(*second));
	lead = max(clock - now, 0) + (__s64)bytes * THIN_FLOW_NS_PER_BYTE;
	if (lead <= THIN_FLOW_BURST) {
		__s64 credit = overdraft(policy, bytes);

		is_thin = spend(&queue->minimum, now + credit, policy->horizon + credit,
				time_of(bytes, policy->protected_cost));
		if (!is_thin) /* the flow's next packets must not overtake this one */
			lead = THIN_FLOW_BURST + policy->horizon;
	}
	clock = now + min(lead, 2 * THIN_FLOW_BURST);
	ONCE(*first) = max(ONCE(*first), clock);
	ONCE(*second) = max(ONCE(*second), clock);
	return is_thin;
}

static __always_inline struct waiting_flow *waiting_flow(__u32 queue_index, __u32 hash)
{
	return element(&nq_waiting, (hash + queue_index) % SENDERS);
}

/* Count a packet of a slot that has packets waiting, and return the departure that it must follow: that of its own flow
 * if the flow is thin, or else the slot's latest.
 */
VERIFIED_ONCE __s64 find_predecessor(__u32 queue_index, __u32 hash, __u32 bytes, __s64 now)
{
	struct waiting_flow *flow = waiting_flow(queue_index, hash);
	struct queue *queue = element(&nq_queues, queue_index);
	bool is_small = bytes < FULL_PACKET_BYTES;
	__s64 lead, last, saved;

	if (!flow || !queue)
		return 0;
	lead = max(ONCE(flow->clock) - now, 0) +
	       (__s64)bytes * (is_small ? THIN_FLOW_NS_PER_BYTE / SMALL_PACKET_FACTOR : THIN_FLOW_NS_PER_BYTE);
	ONCE(flow->clock) = now + min(lead, 2 * THIN_FLOW_BURST);
	last = ONCE(queue->last);
	saved = ONCE(queue->thin_bytes);
	/* Every new connection is thin at first, so full packets leave half of the budget to the small ones. */
	if (lead > THIN_FLOW_BURST || ONCE(flow->last) >= last || saved - bytes < (is_small ? 0 : THIN_FLOWS_BYTES / 2))
		return last;
	ONCE(queue->thin_bytes) = saved - bytes;
	return ONCE(flow->last);
}

/* Record the departure of a delayed packet that adds `bulk_bytes` to its slot's queue, and return 0. */
VERIFIED_ONCE int note_departure(__u32 queue_index, __u32 hash, __u32 bulk_bytes, __s64 leave)
{
	struct waiting_flow *flow = waiting_flow(queue_index, hash);
	struct queue *queue = element(&nq_queues, queue_index);

	if (!flow || !queue)
		return 0;
	ONCE(flow->last) = max(ONCE(flow->last), leave);
	ONCE(queue->last) = max(ONCE(queue->last), leave);
	ONCE(queue->thin_bytes) = min(ONCE(queue->thin_bytes) + bulk_bytes / THIN_FLOWS_PART, THIN_FLOWS_BYTES);
	return 0;
}
