/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* The limit that the pods of a namespace share in a level: a fair queue at a fixed rate. */
#pragma once

#include "fair.h"
#include "packet.h"

/* Describe a packet's arrival at its shared limit, and return that or NULL. */
static __always_inline const struct shared_limit *arrive_shared(struct arrival *arrival, const struct packet *packet,
								__u32 point_index)
{
	const struct shared_limit *limit = element(&nq_shared, index_of(packet->slot, point_index & 1));
	const struct policy *policy = element(&nq_policies, point_index);
	struct fair_queue *queue;

	if (!limit || !policy)
		return NULL;
	arrival->queue_id = LEVEL_QUEUES + limit->queue;
	arrival->slot = packet->pod;
	arrival->member = member_of(arrival->queue_id, arrival->slot);
	queue = element(&nq_fair_queues, arrival->queue_id);
	if (!queue || !arrival->member)
		return NULL;
	arrival->backlog = &queue->backlog;
	arrival->now = packet->now;
	arrival->fifo_wait = max(ONCE(queue->backlog.clock) - packet->now, 0);
	arrival->duration = time_of(packet->bytes, limit->cost);
	arrival->limit_wait = packet->limit_wait;
	arrival->min_wait = packet->min_wait;
	arrival->horizon = max(limit->horizon, policy->horizon);
	return limit;
}

/* Forgive a slot's shared limit a stale backlog, advance its model if that is due, and return its backlog. */
VERIFIED_ONCE __s64 advance_shared(__u32 point_index, __u32 slot, __s64 now)
{
	const struct shared_limit *limit = element(&nq_shared, index_of(slot, point_index & 1));
	const struct policy *policy = element(&nq_policies, point_index);
	struct fair_queue *queue = limit ? element(&nq_fair_queues, LEVEL_QUEUES + limit->queue) : NULL;

	if (!limit || !policy || !queue)
		return 0;
	if (now >= ONCE(queue->updated) + EPOCH) {
		forgive(&queue->backlog, now, max(limit->horizon, policy->horizon), limit->cost);
		advance(LEVEL_QUEUES + limit->queue, now, max(limit->horizon, policy->horizon),
			limit->cost <= cost_of(FAST_RATE), limit->cost);
	}
	return max(ONCE(queue->backlog.clock) - now, 0);
}

/* Return a packet's turn in its shared limit. This charges only the budgets for skipping the queue. */
VERIFIED_ONCE __s64 find_shared_turn(__u32 point_index, PACKET_WORDS)
{
	const struct packet copy = packet_of(first, second, third, fourth), *packet = &copy;
	struct arrival arrival;
	const struct shared_limit *limit = arrive_shared(&arrival, packet, point_index);
	bool is_free = packet->is_ack || packet->is_within_minimum;

	if (!limit || !arrival.fifo_wait)
		return TURN_FIRST_FREE;
	if ((is_free || packet->is_thin) && spend_express(&arrival))
		return is_free ? TURN_FREE : TURN_THIN;
	return find_turn(&arrival, packet, limit->cost);
}

/* Charge a packet to its shared limit, and return its wait there. The lower bits of `point_and_turn` are the point. */
VERIFIED_ONCE __s64 take_shared_turn(__s64 point_and_turn, PACKET_WORDS)
{
	const struct packet packet = packet_of(first, second, third, fourth);
	__u32 point_index = point_and_turn & (DOMAINS * 2 - 1);
	struct arrival arrival;

	if (!arrive_shared(&arrival, &packet, point_index))
		return 0;
	return take_turn(&arrival, &packet, point_and_turn >> POINT_BITS);
}
