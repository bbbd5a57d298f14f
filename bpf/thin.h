/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Let a slot's thin flows pass its bulk flows. A flow is thin unless it has lately queued a burst without a pause.
 *
 * Example: a pod uploads at 80 Mbit/s, and has 20 ms of packets waiting. The upload became a bulk flow with its first
 * 48 KiB, so each of its packets follows the slot's last one. The pod now answers a request with 32 kB on another
 * connection. That flow is thin, and follows only its own packets. Such answers may add up to 20 Mbit/s, a quarter of the
 * upload.
 */
#pragma once

#include "clock.h"
#include "packet.h"

/* A packet below FULL_PACKET_BYTES counts only this part towards making its flow a bulk flow. */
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

static __always_inline struct waiting_flow *waiting_flow(__u32 queue_index, __u32 hash)
{
	return element(&nq_waiting, (hash + queue_index) % SENDERS);
}

/* Count a packet, and check whether its flow is a bulk flow: one that has lately queued more than a burst without a pause.
 *
 * The verdict outlasts the pause after a loss. A bulk flow would otherwise skip the queue with its next window, which
 * then waits outside the node and delays every pod.
 *
 * `forgiven` is a running total: 1/256 of all the bytes that the slot's bulk flows have sent. A flow's count is its lead
 * over that total, so it shrinks by 4 kB for each megabyte of those flows.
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
