/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* The limit that the pods of a namespace share in a level. As in a level, a pod may queue only as much as the room that
 * is left, and light traffic skips the queue.
 */
#pragma once

#include "light.h"
#include "shares.h"

/* The packets that skip the queue use at most this part of the limit together. */
#define SHARED_EXPRESS_PART 2

/* A light pod's burst is one message, but at most this part of the horizon. */
#define SHARED_BURST_PART 8

static __always_inline __u32 pod_index_of(const struct slot *slot, __u32 index)
{
	return slot->parent ? index_of(slot->parent, index & 1) : index;
}

/* Return how long a slot's shared limit delays a packet, or DROP. This charges only the budgets for skipping. */
VERIFIED_ONCE __s64 shared_wait(__u32 index, __s64 now, __u32 bytes, __u32 is_ack, __s64 level_horizon)
{
	const struct shared_limit *limit = element(&nq_shared, index);
	const struct slot *slot = element(&nq_slots, index);
	const struct queue *own = element(&nq_queues, index);
	struct shared_queue *queue;
	struct sharer *sharer;
	__s64 wait, horizon, time;
	bool may_skip;

	if (!limit || !slot || !own)
		return 0;
	queue = element(&nq_shared_queue, limit->queue);
	sharer = element(&nq_sharers, pod_index_of(slot, index));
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
	time = time_of(bytes, limit->cost);
	may_skip = is_ack || (slot->minimum_cost && ONCE(own->minimum) <= now);
	if (!may_skip && ONCE(sharer->share.until) <= now) {
		__s64 burst = min(time_of(MESSAGE_BYTES, limit->cost), (__u64)horizon / SHARED_BURST_PART);
		__s64 part = light_part(horizon, wait);

		may_skip = spend(&sharer->light, now, burst * part, time * part);
	}
	if (may_skip && spend(&queue->express, now, horizon, time * SHARED_EXPRESS_PART))
		return 0;
	return share_at(&sharer->share, now) > horizon - wait ? DROP : wait;
}

/* Charge a packet that leaves after the result of shared_wait(), and return 0. */
VERIFIED_ONCE int charge_shared(__u32 index, __s64 now, __u32 bytes, __s64 wait)
{
	const struct shared_limit *limit = element(&nq_shared, index);
	const struct slot *slot = element(&nq_slots, index);
	struct shared_queue *queue;
	struct sharer *sharer;
	__s64 time;

	if (!limit || !slot)
		return 0;
	queue = element(&nq_shared_queue, limit->queue);
	sharer = element(&nq_sharers, pod_index_of(slot, index));
	if (!queue || !sharer)
		return 0;
	time = time_of(bytes, limit->cost);
	book(&queue->clock, now, time);
	if (wait)
		add_to_share(&sharer->share, share_at(&sharer->share, now), now, wait, time);
	return 0;
}
