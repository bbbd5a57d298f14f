/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* A level: a fair queue at the rate that lending.h sets, which some packets skip. */
#pragma once

#include "fair.h"
#include "packet.h"

/* Express packets skip their level's queue and are charged to it afterwards. Each budget is a part of the level's rate. */
#define ACK_PART 16   /* one slot's bare ACKs */
#define SMALL_PART 64 /* one slot's small packets, while it has nothing waiting */
#define SMALL_BYTES 3000

/* A light pod's incoming message may be this far ahead of its level's rate, as with the burst of an HTB class. It has
 * crossed the link already, so its wait would help no other pod. For example, while L0 fills a link of 1G, L1 has only its
 * guarantee of 300M, at which a message of 32 kB would take 0.9 ms.
 */
#define INGRESS_BURST (2 * MILLISECOND)

/* Check whether control frames or a critical service are within their own budget, which no pod can spend. */
static __always_inline bool is_protected(const struct packet *packet, const struct policy *policy, struct queue *queue)
{
	if (packet->slot != SLOT_CONTROL && packet->slot != SLOT_CRITICAL)
		return false;
	if (packet->is_within_minimum) /* a slow flow, which has spent this budget already */
		return true;
	if (packet->slot == SLOT_CRITICAL && !packet->is_ack && ONCE(queue->last) > packet->now)
		return false;
	return spend(&queue->minimum, packet->now, packet->horizon, time_of(packet->bytes, policy->protected_cost));
}

/* Check for a small packet of a slot that has nothing waiting, and charge that slot's budget. `cost` is the level's time
 * for a byte.
 */
static __always_inline bool spend_small(const struct packet *packet, struct queue *queue, __u64 cost, __s64 time)
{
	return packet->bytes <= SMALL_BYTES && ONCE(queue->last) <= packet->now &&
	       spend(&queue->small, packet->now, time_of(SMALL_BYTES, cost) * SMALL_PART, time * SMALL_PART);
}

/* Return TURN_FREE or TURN_THIN for a packet that skips its level's queue, or else 0. */
static __always_inline __s64 express_turn(const struct packet *packet, const struct arrival *arrival,
					  struct queue *queue, __u64 cost)
{
	__s64 now = packet->now, time = arrival->duration;

	if (packet->is_within_minimum)
		return arrival->fifo_wait <= MAX_HORIZONS * arrival->horizon ? TURN_FREE : 0;
	if (packet->is_ack)
		return spend(&queue->level_acks, now, arrival->horizon, time * ACK_PART) && spend_express(arrival) ?
			       TURN_FREE :
			       0;
	if (!packet->is_thin && !spend_small(packet, queue, cost, time))
		return 0;
	return spend_express(arrival) ? TURN_THIN : 0;
}

/* Check whether a light pod's packet waits only because the pod's own message takes time at the level's rate. */
static __always_inline bool waits_only_for_own_message(const struct arrival *arrival, __s64 turn)
{
	return turn == TURN_LIGHT || (turn == TURN_FIRST_FREE && wait_alone(arrival) >= arrival->fifo_wait);
}

/* Charge the packet to its level and return how long the level delays it, or return DROP. `sharer` is the slot whose
 * share of the level it uses.
 */
VERIFIED_ONCE __s64 enter_level(__u64 queue_and_sharer, PACKET_WORDS)
{
	struct packet copy = packet_of(first, second, third, fourth), *packet = &copy;
	struct arrival arrival = { .queue_id = queue_and_sharer / SLOTS, .slot = queue_and_sharer % SLOTS };
	__u32 point_index = arrival.queue_id / LEVEL_QUEUES_PER_POINT;
	__u64 level = level_index(arrival.queue_id % LEVEL_QUEUES_PER_POINT), cost;
	const struct policy *policy = element(&nq_policies, point_index);
	struct point *point = element(&nq_points, point_index);
	__s64 turn = TURN_FIRST_FREE, wait;
	bool has_burst;

	arrival.member = member_of(arrival.queue_id, arrival.slot);
	if (!policy || !point || !arrival.member)
		return 0;
	cost = ONCE(point->cost[level]);
	arrival.backlog = &point->levels[level].backlog;
	arrival.now = packet->now;
	arrival.fifo_wait = max(ONCE(arrival.backlog->clock) - packet->now, 0);
	arrival.duration = time_of(packet->bytes + packet->added_bytes, cost);
	arrival.limit_wait = packet->limit_wait;
	arrival.min_wait = packet->min_wait;
	arrival.horizon = packet->horizon = policy->horizon;
	keep_in_memory(&arrival);
	if (arrival.fifo_wait) {
		struct queue *queue = element(&nq_queues, index_of(packet->slot, point_index & 1));

		if (!queue)
			return 0;
		turn = is_protected(packet, policy, queue) ? TURN_FREE : express_turn(packet, &arrival, queue, cost);
		turn = turn ?: find_turn(&arrival, packet, cost);
		if (turn == DROP)
			return DROP;
	}
	has_burst = (point_index & 1) == RX && waits_only_for_own_message(&arrival, turn);
	wait = take_turn(&arrival, packet, turn);
	return has_burst && wait <= INGRESS_BURST ? 0 : wait;
}
