/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* The limit that the pods of a namespace share in a level: a fair queue at a fixed rate. While the level is full, the
 * agent can replace that rate with a lower one, the namespace's part. It is the same queue, so its backlog carries over.
 */
#pragma once

#include "fair.h"
#include "levels.h"
#include "packet.h"
#include "slots.h"

/* A slot's small packets may skip its team's part in a burst of this size. In a level, the burst is only SMALL_BYTES,
 * and further packets skip with the budget of all light pods (fair.h). But a part gives its pods smaller shares, at which
 * busy pods often look light and use up that budget.
 * Full packets get no such burst, because those of many busy pods would queue outside the node.
 */
#define PART_SMALL_BURST_BYTES (8 * SMALL_BYTES)

/* No level has a longer horizon. */
#define LONGEST_HORIZON SECOND

enum part_state {
	NO_PART, /* or one that is not below the team's shared limit */
	ACTIVE_PART,
	ENDED_PART, /* so lately that packets may still wait in its queue */
};

/* Return the enum part_state of a slot's team. */
VERIFIED_ONCE int find_part_state(__u32 slot_index, __s64 now)
{
	const struct shared_limit *limit = element(&nq_shared, slot_index);
	const struct shared_limit *part = limit ? element(&nq_parts, limit->queue) : NULL;

	if (!limit || !part || part->cost <= limit->cost || now >= part->expires + LONGEST_HORIZON)
		return NO_PART;
	return now < part->expires ? ACTIVE_PART : ENDED_PART;
}

static __always_inline const struct shared_limit *limit_or_part(__u32 slot_index, bool is_part)
{
	const struct shared_limit *limit = element(&nq_shared, slot_index);

	return limit && is_part ? element(&nq_parts, limit->queue) : limit;
}

/* Return the slot whose share of its team's queue a packet uses. A rule in another level is in another team's queue. */
static __always_inline __u32 sharer_in_team(const struct packet *packet, enum direction direction)
{
	const struct slot *slot, *pod;

	if (!packet->has_part || packet->slot == packet->pod)
		return packet->pod;
	slot = element(&nq_slots, index_of(packet->slot, direction));
	pod = element(&nq_slots, index_of(packet->pod, direction));
	return slot && pod ? sharer_of(packet->slot, slot, pod) : packet->pod;
}

/* Describe a packet's arrival at its shared limit or part, and return that or NULL. */
static __always_inline const struct shared_limit *arrive_shared(struct arrival *arrival, const struct packet *packet,
								__u32 point_index)
{
	const struct shared_limit *limit = limit_or_part(index_of(packet->slot, point_index & 1), packet->has_part);
	const struct policy *policy = element(&nq_policies, point_index);
	struct fair_queue *queue;

	if (!limit || !policy)
		return NULL;
	arrival->queue_id = LEVEL_QUEUES + limit->queue;
	arrival->slot = sharer_in_team(packet, point_index & 1);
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
VERIFIED_ONCE __s64 advance_shared(__u32 point_index, __u32 slot, __s64 now, __u32 is_part)
{
	const struct shared_limit *limit = limit_or_part(index_of(slot, point_index & 1), is_part);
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

/* Check for a small packet that would skip its level's queue. It must not wait for its team's part instead. */
static __always_inline bool is_small_in_level(const struct packet *packet, __u32 point_index)
{
	const struct slot *slot = element(&nq_slots, index_of(packet->slot, point_index & 1));
	struct queue *queue = element(&nq_queues, index_of(packet->slot, point_index & 1));
	const struct point *point = element(&nq_points, point_index);
	__u32 burst_bytes = packet->bytes < FULL_PACKET_BYTES ? PART_SMALL_BURST_BYTES : SMALL_BYTES;
	__u64 cost;

	if (!slot || !queue || !point)
		return false;
	cost = ONCE(point->cost[level_index(slot->level)]);
	return spend_small(packet, queue, cost, time_of(packet->bytes, cost), burst_bytes);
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
	if ((is_free || packet->is_thin || (packet->has_part && is_small_in_level(packet, point_index))) &&
	    spend_express(&arrival))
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

/* Move the backlog of a part to its level, for one horizon after the part has ended. Return 0.
 *
 * The level charged the part's waiting packets when they arrived, so it has no backlog for them. It would send on top of
 * them, and the excess would stand in the queue outside the node: 40 ms of it take two seconds to drain on a link with 2%
 * to spare. So the level gives out no departure time until those packets have left.
 */
VERIFIED_ONCE int move_part_to_level(__u32 queue_id, __u32 slot, __u32 sharer, __s64 now)
{
	__u32 point_index = queue_id / LEVEL_QUEUES_PER_POINT;
	__u64 level = level_index(queue_id % LEVEL_QUEUES_PER_POINT);
	const struct shared_limit *part = limit_or_part(index_of(slot, point_index & 1), true);
	const struct policy *policy = element(&nq_policies, point_index);
	struct point *point = element(&nq_points, point_index);
	struct arrival arrival = { .queue_id = queue_id, .member = member_of(queue_id, sharer), .now = now };
	const struct fair_queue *part_queue;
	const struct member *part_member;
	struct fair_queue *queue;
	__s64 backlog_end, message_time;

	if (!part || !policy || !point || !arrival.member || now >= part->expires + policy->horizon)
		return 0;
	part_queue = element(&nq_fair_queues, LEVEL_QUEUES + part->queue);
	part_member = member_of(LEVEL_QUEUES + part->queue, sharer);
	arrival.backlog = &point->levels[level].backlog;
	arrival.horizon = policy->horizon;
	queue = join(&arrival);
	if (!part_queue || !part_member || !queue)
		return 0;

	/* The level's other pods wait for at most a horizon, even if a small part has expired with a longer backlog. */
	backlog_end = min(ONCE(part_queue->backlog.clock), part->expires + arrival.horizon);
	__sync_fetch_and_add(&arrival.backlog->booked, excess(backlog_end, max(ONCE(arrival.backlog->clock), now)));
	raise_to(&arrival.backlog->clock, backlog_end);
	raise_to(&queue->full_until, backlog_end);

	/* A pod that waited for the part would look light in the level, and skip that backlog. So spend its budget. */
	message_time = time_of(MESSAGE_BYTES, ONCE(point->cost[level]));
	if (ONCE(part_member->departure) > part->expires - arrival.horizon)
		spend_light_budget(arrival.member, queue, message_time);
	return 0;
}
