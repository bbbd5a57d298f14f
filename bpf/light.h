/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Tell a light pod, which uses less than half of its share of a level, from those that fill the level's queue. */
#pragma once

#include "clock.h"

/* A message of 128 KiB with its headers, and some small packets beside it. */
#define MESSAGE_BYTES (160 << 10)

/* A light pod uses at most this part of the level's rate: the first beside one greedy pod, the second beside many. */
#define MIN_LIGHT_PART 4
#define MAX_LIGHT_PART 256

/* All light pods together use at most this part, after a burst of one message plus this time. Their packets leave
 * beside those that already have a departure time, so a longer burst would queue outside the node.
 */
#define ALL_LIGHT_PART 2
#define ALL_LIGHT_BURST (2 * MILLISECOND)

static __always_inline __s64 bytes_in(__s64 time, __u64 cost)
{
	return ((__u64)clamp(time, 0, MAX_DEBT) << COST_SHIFT) / cost;
}

/* Add bytes to a bucket that drains at `cost`, and check whether it holds at most `burst`.
 *
 * Bytes that do not fit count too, so a sender above the rate gets nothing rather than the rate. They count only up to
 * a second burst, so it recovers soon after it slows down.
 */
static __always_inline bool conforms(struct bucket *bucket, __s64 now, __u32 bytes, __u64 cost, __s64 burst)
{
	__s64 filled = max(ONCE(bucket->bytes) - bytes_in(now - ONCE(bucket->updated), cost), 0) + bytes;

	ONCE(bucket->bytes) = min(filled, 2 * burst);
	ONCE(bucket->updated) = now;
	return filled <= burst;
}

/* Count a pod's data packet, and check whether it may skip the other pods' part of its level's backlog. */
static __always_inline bool is_light(__u32 point_index, __u32 level_number, __u32 queue_index, __u32 bytes, __s64 now)
{
	const struct policy *policy = element(&nq_policies, point_index);
	struct point *point = element(&nq_points, point_index);
	struct queue *queue = element(&nq_queues, queue_index);
	struct level *level;
	__u64 cost, part;
	__s64 wait;

	if (!policy || !point || !queue)
		return false;
	level = &point->levels[level_index(level_number)];
	cost = ONCE(point->cost[level_index(level_number)]);
	wait = ONCE(level->clock) - now;
	/* n greedy pods leave 1 / (n + 1) of the horizon free (max_share()), which is also the share of one more pod. */
	part = clamp(2 * (__u64)policy->horizon / max(policy->horizon - wait, 1), MIN_LIGHT_PART, MAX_LIGHT_PART);
	if (!conforms(&queue->light, now, bytes, cost * part, MESSAGE_BYTES))
		return false;
	if (!conforms(&level->light, now, bytes, cost * ALL_LIGHT_PART, MESSAGE_BYTES + bytes_in(ALL_LIGHT_BURST, cost)))
		return false;
	/* The backlog must stay well below twice the horizon, where ACKs and small packets no longer pass. */
	return 2 * (wait + time_of(bytes, cost)) <= 3 * policy->horizon;
}
