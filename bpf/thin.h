/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Tell thin flows, such as DNS queries and heartbeats, from the bulk flows of the host or of the same pod. */
#pragma once

#include "clock.h"

/* A flow of the host is thin up to 32 kB/s plus a burst of 32 kB. netqos.model.host_ingress has the same numbers. */
#define THIN_FLOW_NS_PER_BYTE (SECOND / 32000)
#define THIN_FLOW_BURST SECOND

/* Bulk data fills its packets, which are then at least IPv6's minimum MTU. Smaller ones count only this part. */
#define FULL_PACKET_BYTES 1280
#define SMALL_PACKET_FACTOR 8

/* A slot's thin flows may send this part of what its bulk flows do, so their budget grows with the slot's rate. They
 * save up one burst, and some more for small packets.
 */
#define THIN_PART 4
#define THIN_BURST_BYTES (48 << 10)
#define SMALL_PACKETS_BYTES (16 << 10)
#define THIN_BUDGET_BYTES (THIN_BURST_BYTES + SMALL_PACKETS_BYTES)

/* A flow that sends less than this part of what its slot's bulk flows do never adds up to a burst. */
#define TRICKLE_PART 256

/* A flow stays a bulk flow for about a second. The time is kept in ticks of about a millisecond, to fit 32 bits. */
#define TICK_SHIFT 20
#define BULK_TICKS 1000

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

/* Count a packet, and check whether its flow is a bulk flow: one that has lately queued more than a burst without a pause.
 *
 * The verdict outlasts the pause after a loss. A bulk flow would otherwise skip the queue with its next window, which
 * then waits outside the node and delays every pod.
 */
static __always_inline bool is_bulk(struct waiting_flow *flow, const struct queue *queue, __u32 bytes, __s64 now)
{
	__u32 forgiven = (__u64)ONCE(queue->thin_earned) / (TRICKLE_PART / THIN_PART);
	__u32 tick = now >> TICK_SHIFT;
	__u32 queued = 0;

	if (ONCE(flow->last) > now)
		queued = clamp((__s32)(ONCE(flow->queued_clock) - forgiven), 0, THIN_BURST_BYTES);
	queued += bytes < FULL_PACKET_BYTES ? bytes / SMALL_PACKET_FACTOR : bytes;
	if (queued > THIN_BURST_BYTES) {
		ONCE(flow->bulk_at) = tick;
		queued = 0;
	}
	ONCE(flow->queued_clock) = forgiven + queued;
	return tick - ONCE(flow->bulk_at) < BULK_TICKS;
}

/* Check whether a packet fits into the budget of its slot's thin flows, and charge that budget if so.
 *
 * Hundreds of equal flows have so small windows that none looks like a bulk flow. But together they ask for more than
 * the budget, and then none of their packets pass. Small packets of idle flows, such as requests, still do.
 */
static __always_inline bool spend_thin(struct queue *queue, __u32 bytes, bool is_flow_idle)
{
	__s64 saved = ONCE(queue->thin_bytes) - bytes;
	__s64 must_remain = 0;

	if (bytes >= FULL_PACKET_BYTES || !is_flow_idle) {
		if (!conforms(&queue->thin_demand, ONCE(queue->thin_earned), bytes, THIN_BURST_BYTES))
			return false;
		must_remain = SMALL_PACKETS_BYTES;
	}
	if (saved < must_remain)
		return false;
	ONCE(queue->thin_bytes) = saved;
	return true;
}

/* Count a packet of a slot that has packets waiting, and return the departure that it must follow: that of its own flow
 * if the flow is thin, or else the slot's latest.
 */
VERIFIED_ONCE __s64 find_predecessor(__u32 queue_index, __u32 hash, __u32 bytes, __s64 now)
{
	struct waiting_flow *flow = waiting_flow(queue_index, hash);
	struct queue *queue = element(&nq_queues, queue_index);
	__s64 slot_last, flow_last;
	bool is_small_message;

	if (!flow || !queue)
		return 0;
	slot_last = ONCE(queue->last);
	flow_last = ONCE(flow->last);
	/* In a connection pool, every flow has lately carried a large reply. Its next small one must not wait for that. */
	is_small_message = bytes < FULL_PACKET_BYTES && flow_last <= now;
	if ((is_bulk(flow, queue, bytes, now) && !is_small_message) || flow_last >= slot_last)
		return slot_last;
	return spend_thin(queue, bytes, flow_last <= now) ? flow_last : slot_last;
}

static __always_inline __s64 *bulk_departure(__u32 queue_index, __u32 hash)
{
	return element(&nq_bulk_ends, (hash + queue_index) % SENDERS);
}

/* Return the departure that a bare ACK must follow: that of its flow's last full packet in the slot's queue.
 *
 * TCP discards a segment whose acknowledgement is more than a window older than one that it has seen (RFC 5961). So ACKs
 * that overtake can void a whole upload. A download's small requests are not worth delaying its ACKs for.
 * is_bulk() cannot decide this, because a flow gets a new hash with each timeout, and then sends too little.
 */
VERIFIED_ONCE __s64 find_ack_predecessor(__u32 queue_index, __u32 hash)
{
	const __s64 *bulk_end = bulk_departure(queue_index, hash);
	const struct queue *queue = element(&nq_queues, queue_index);

	/* A flow of another slot, with a far longer queue, can have the same entry. */
	return bulk_end && queue ? min(ONCE(*bulk_end), ONCE(queue->last)) : 0;
}

/* Record the departure of a delayed packet that adds `bulk_bytes` to its slot's queue, and return 0. */
VERIFIED_ONCE int note_departure(__u32 queue_index, __u32 hash, __u32 bulk_bytes, __s64 leave)
{
	struct waiting_flow *flow = waiting_flow(queue_index, hash);
	struct queue *queue = element(&nq_queues, queue_index);
	__s64 *bulk_end = bulk_departure(queue_index, hash);
	__s64 earned = bulk_bytes / THIN_PART;

	if (!flow || !queue || !bulk_end)
		return 0;
	if (bulk_bytes >= FULL_PACKET_BYTES)
		raise_to(bulk_end, leave);
	raise_to(&flow->last, leave);
	raise_to(&queue->last, leave);
	__sync_fetch_and_add(&queue->thin_earned, earned);
	ONCE(queue->thin_bytes) = min(ONCE(queue->thin_bytes) + earned, THIN_BUDGET_BYTES);
	return 0;
}
