/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* The limit that the pods of a namespace share in a level.
 *
 * One clock enforces the limit, and as in a level, a pod may queue only as much as the room that is left. That alone
 * would favour a pod with many flows, because TCP queues only a few packets for each. So every pod also has a clock that
 * runs at an equal share of the limit, and its packets leave at the earlier of the two.
 */
#pragma once

#include "shares.h"

/* The ACKs and minimums that skip the queue use at most this part of the limit together. */
#define SHARED_EXPRESS_PART 2

/* The pods' own clocks leave about this part of the limit to the pods that are not busy. */
#define SPARE_PART 16

static __always_inline struct sharer *sharer_of(const struct slot *slot, __u32 index)
{
	return element(&nq_sharers, slot->parent ? index_of(slot->parent, index & 1) : index);
}

/* Return how long a slot's shared limit delays a packet, or DROP. This charges only the budget for skipping. */
VERIFIED_ONCE __s64 shared_wait(__u32 index, __s64 now, __u32 bytes, __u32 is_ack, __s64 level_horizon)
{
	const struct shared_limit *limit = element(&nq_shared, index);
	const struct slot *slot = element(&nq_slots, index);
	const struct queue *own = element(&nq_queues, index);
	struct shared_queue *queue;
	struct sharer *sharer;
	__s64 wait, horizon;

	if (!limit || !slot || !own)
		return 0;
	queue = element(&nq_shared_queue, limit->queue);
	sharer = sharer_of(slot, index);
	if (!queue || !sharer)
		return 0;
	wait = ONCE(queue->clock) - now;
	if (wait <= 0)
		return 0;
	horizon = max(limit->horizon, level_horizon);
	if (is_stale(wait, horizon, limit->cost)) {
		ONCE(queue->clock) = now;
		return 0;
	}
	if ((is_ack || (slot->minimum_cost && ONCE(own->minimum) <= now)) &&
	    spend(&queue->express, now, horizon, time_of(bytes, limit->cost) * SHARED_EXPRESS_PART))
		return 0;
	if (share_at(&sharer->share, now) > horizon - wait)
		return DROP;
	return clamp(ONCE(sharer->clock) - now, 0, wait);
}

/* Return the number of pods that have lately been ahead of their own clock, and count this one if `is_busy`. */
static __always_inline __u64 count_busy(struct shared_queue *queue, struct sharer *sharer, __s64 now, __s64 period,
					bool is_busy)
{
	if (now >= ONCE(queue->period_end)) {
		ONCE(queue->period_end) = now + period;
		ONCE(queue->were_busy) = ONCE(queue->busy);
		ONCE(queue->busy) = 0;
	}
	if (is_busy && now >= ONCE(sharer->counted_until)) {
		ONCE(sharer->counted_until) = ONCE(queue->period_end);
		__sync_fetch_and_add(&queue->busy, 1);
	}
	return clamp(max(ONCE(queue->were_busy), ONCE(queue->busy)), 1, SLOTS);
}

/* Charge a packet that leaves after the result of shared_wait(), and return 0. */
VERIFIED_ONCE int charge_shared(__u32 index, __s64 now, __u32 bytes, __s64 wait, __s64 level_horizon)
{
	const struct shared_limit *limit = element(&nq_shared, index);
	const struct slot *slot = element(&nq_slots, index);
	struct shared_queue *queue;
	struct sharer *sharer;
	__u64 time, own_time;
	__s64 start;

	if (!limit || !slot)
		return 0;
	queue = element(&nq_shared_queue, limit->queue);
	sharer = sharer_of(slot, index);
	if (!queue || !sharer)
		return 0;
	time = time_of(bytes, limit->cost);
	start = max(min(ONCE(sharer->clock), ONCE(queue->clock)), now);
	own_time = time * count_busy(queue, sharer, now, max(limit->horizon, level_horizon), start > now);
	ONCE(sharer->clock) = start + own_time + own_time / SPARE_PART;
	book(&queue->clock, now, time);
	if (wait)
		add_to_share(&sharer->share, share_at(&sharer->share, now), now, wait, time);
	return 0;
}
