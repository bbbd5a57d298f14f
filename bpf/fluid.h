/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Divide the backlog of a level or a shared limit among its pods, as if it served all waiting pods at once.
 *
 * This is the fluid model of weighted fair queueing. `served` is its virtual time: the service that a pod of weight 1
 * has had if it was always waiting. A member's backlog is its `finish` minus that, times its weight.
 *
 * A member is late if that backlog has ended while its packets still wait for the calendar. The other pods would keep
 * the calendar full, so a pod with a small window would send one window in each 20 ms for ever. Therefore the queue keeps
 * the pod's recent rate unused while it is late, on top of what the pod sends. That leaves gaps in the calendar, and the
 * pod's rate can double with each wait. Keeping a whole share would waste it beside a pod that wants much less.
 *
 * Example: three pods have backlogs of 1, 5 and 6 ms, and the queue has since sent 6 of these 12 ms. serve() first gives
 * each 2 ms. The first pod needed only one, so 3 + 4 = 7 ms remain instead of 6. A second step gives the other two
 * 0.5 ms each. `served` has then advanced by 2.5 ms, and the backlogs are 0, 2.5 and 3.5 ms.
 */
#pragma once

#include "calendar.h"
#include "weight.h"

/* Each step of the search drops the members that have finished, so few are needed. The next epoch continues it. */
#define SEARCH_STEPS 4

/* A pod is late only by more than this many periods of the calendar, which a packet often waits. */
#define LATE_PERIODS 2

/* A late pod's rate is kept up to its limit plus this part of it, because the pod cannot use every gap. */
#define LIMIT_MARGIN_PART 8

#define FULL_SPEED (1 << 24)

/* Sums over members. They share a word, because a VERIFIED_ONCE function returns only one scalar. No field overflows with
 * SLOTS members of at most MAX_WEIGHED_BACKLOG each, so adding two words adds each field.
 */
union sums {
	struct {
		__u64 weight : 22;  /* of the members that have a backlog */
		__u64 backlog : 42; /* in nanoseconds */
	};
	__u64 word;
};

#define MAX_WEIGHED_BACKLOG (2 * SECOND)

/* What weigh() returns for a late member. The sums of a member with a backlog are never this low. */
#define IS_LATE 1

/* The host's downloads get the share of this many pods, so that a storage read loses fewer packets beside a pull. */
#define DOWNLOADS_WEIGHT 4

_Static_assert((SLOTS + DOWNLOADS_WEIGHT) * MAX_WEIGHT < 1 << 22 && SLOTS * MAX_WEIGHED_BACKLOG < 1LL << 42,
	       "union sums overflows");

static __always_inline __u64 pods_of(__u32 slot)
{
	return slot == SLOT_DOWNLOADS ? DOWNLOADS_WEIGHT : 1;
}

/* Return a member's weight. The pods below a shared limit belong to one team, and are equal there. */
static __always_inline __u64 weight_of(__u32 queue_id, __u32 slot)
{
	const __u32 *weight = element(&nq_weights, index_of(slot, queue_id / LEVEL_QUEUES_PER_POINT & 1));

	return pods_of(slot) * (weight && queue_id < LEVEL_QUEUES ? clamp(*weight, UNIT_WEIGHT, MAX_WEIGHT) : UNIT_WEIGHT);
}

/* Return how many times faster the queue is than a waiting member of weight 1, in fixed point: WHOLE stands for 1.
 *
 * If all pods are greedy, that is the sum of their weights, as a recent average. It is at least the `weight` of the
 * member that asks.
 */
static __always_inline __u64 slowdown(const struct fair_queue *queue, __u64 weight)
{
	return max((__u64)FULL_SPEED * WHOLE / max(ONCE(queue->speed), FULL_SPEED / (2 * SLOTS)),
		   weight * (WHOLE / UNIT_WEIGHT));
}

static __always_inline __u32 level_queue(__u32 point_index, __u32 level)
{
	return point_index * LEVEL_QUEUES_PER_POINT + level;
}

static __always_inline struct backlog *backlog_of(__u32 queue_id, struct fair_queue *queue)
{
	struct point *point;

	if (queue_id >= LEVEL_QUEUES)
		return &queue->backlog;
	point = element(&nq_points, queue_id / LEVEL_QUEUES_PER_POINT);
	return point ? &point->levels[level_index(queue_id % LEVEL_QUEUES_PER_POINT)].backlog : NULL;
}

/* Check for packets that have yet to leave. They can outlast the backlog, if the pods that slowed them have finished. */
static __always_inline bool has_packets_to_leave(__u32 queue_id, __s64 now)
{
	const struct fair_queue *queue = element(&nq_fair_queues, queue_id);

	return queue && ONCE(queue->last_turn) > now;
}

/* A slot is a member of one level at each point, and of one shared limit in each direction. */
static __always_inline struct member *member_of(__u32 queue_id, __u32 slot)
{
	__u32 row = queue_id < LEVEL_QUEUES ? queue_id / LEVEL_QUEUES_PER_POINT : DOMAINS * 2 + queue_id % 2;

	return element(&nq_members, row * SLOTS + slot);
}

/* If the queue has been empty since its last update, serve everything that it had before. A packet that finds no
 * backlog writes nothing here, so that it costs little.
 */
static __always_inline void catch_up(struct fair_queue *queue, const struct backlog *backlog, __s64 horizon)
{
	__s64 began = ONCE(backlog->began), elapsed = began - ONCE(queue->updated);

	if (elapsed <= 0)
		return;
	ONCE(queue->updated) = began;
	ONCE(queue->served) += elapsed;
	ONCE(queue->speed) = average(ONCE(queue->speed), FULL_SPEED, fraction(min(elapsed, horizon), horizon));
	ONCE(queue->full_until) =
		max(ONCE(queue->full_until), min(ONCE(backlog->clock), began + MAX_HORIZONS * horizon));
}

/* Return the time over which a member's recent rate is measured. That rate is its `recent_time` divided by this span. */
static __always_inline __u64 recent_span(__u64 horizon)
{
	return horizon / 2 + 1;
}

/* Add a packet to its member's `recent_time`, which fades as time passes. Call this before `alone` is updated. */
static __always_inline void note_recent_time(struct member *member, __s64 now, __s64 duration, __u64 horizon)
{
	__u64 span = recent_span(horizon);
	__u64 elapsed = min(max(now - ONCE(member->alone), 0) + duration, span);

	ONCE(member->recent_time) = ONCE(member->recent_time) * (span - elapsed) / span + min(duration, span);
}

/* Return what to keep for a late member in each span: its recent time, but only as much as its own limit lets it add. */
static __always_inline __s64 time_to_keep(const struct fair_queue *queue, __u32 queue_id, __u32 slot, __s64 recent_time)
{
	__u32 direction = (queue_id < LEVEL_QUEUES ? queue_id / LEVEL_QUEUES_PER_POINT : queue_id) & 1;
	const struct slot *settings = element(&nq_slots, index_of(slot, direction));
	__u64 limit_cost = settings ? settings->limit_cost : 0;
	__s64 limit_time;

	if (limit_cost <= ONCE(queue->cost))
		return recent_time;
	limit_time = (ONCE(queue->cost) << 16) / limit_cost * ONCE(queue->span) >> 16;
	return clamp(limit_time + ((__u64)limit_time / LIMIT_MARGIN_PART) - recent_time, 0, recent_time);
}

/* Return a member's union sums if it has a backlog. Otherwise add it to the queue's own sums, and return IS_LATE or 0. */
VERIFIED_ONCE __u64 weigh(__u32 queue_id, __u32 slot, __s64 served)
{
	struct fair_queue *queue = element(&nq_fair_queues, queue_id);
	const struct member *member = member_of(queue_id, slot);
	__u64 weight = weight_of(queue_id, slot);
	union sums sums = {};
	__s64 left;

	if (!queue || !member || member->queue_id != queue_id)
		return 0;
	left = min(ONCE(member->finish) - served, MAX_WEIGHED_BACKLOG);
	if (left > 0) {
		sums.weight = weight;
		sums.backlog = min(left * weight / UNIT_WEIGHT, MAX_WEIGHED_BACKLOG);
		return sums.word;
	}
	if (ONCE(member->departure) > ONCE(queue->late_after)) {
		ONCE(queue->late_weight) += weight;
		ONCE(queue->late_pods) += pods_of(slot);
		ONCE(queue->late_time) += ONCE(member->recent_time);
		ONCE(queue->kept_time) += time_to_keep(queue, queue_id, slot, ONCE(member->recent_time));
		return IS_LATE;
	}
	ONCE(queue->finished_time) += ONCE(member->recent_time);
	ONCE(queue->finished_weight) += weight;
	return 0;
}

/* Return the union sums of the members in one word of `waiting`, and remove those that have finished. */
VERIFIED_ONCE __u64 weigh_word(__u32 queue_id, __u32 word, __s64 served)
{
	struct fair_queue *queue = element(&nq_fair_queues, queue_id);
	__u64 sum = 0, part;
	__u32 *waiting;

	if (!queue)
		return 0;
	waiting = &queue->waiting[word % (SLOTS / 32)];
	for (__u32 bit = 0; bit < 32; bit++) {
		if (!(ONCE(*waiting) & 1U << bit))
			continue;
		part = weigh(queue_id, word * 32 + bit, served);
		if (!part)
			ONCE(*waiting) &= ~(1U << bit);
		else if (part != IS_LATE)
			sum += part;
	}
	return sum;
}

/* Advance `served` until the members' backlogs add up to `backlog`, and return the sums of the last step. */
static __always_inline union sums serve(__u32 queue_id, struct fair_queue *queue, __s64 backlog)
{
	__s64 served = ONCE(queue->served);
	union sums sums = {};

	ONCE(queue->finished_time) = 0;
	ONCE(queue->finished_weight) = 0;
	for (int step = 0; step < SEARCH_STEPS; step++) {
		__u64 weight_before = sums.weight;

		/* A finished member is removed, and so is seen once. The others are seen in every step. */
		sums.word = 0;
		ONCE(queue->late_weight) = 0;
		ONCE(queue->late_pods) = 0;
		ONCE(queue->late_time) = 0;
		ONCE(queue->kept_time) = 0;
		for (int word = 0; word < SLOTS / 32; word++)
			if (ONCE(queue->waiting[word]))
				sums.word += weigh_word(queue_id, word, served);
		if (!sums.weight || sums.weight == weight_before)
			break;
		served += (__u64)max((__s64)sums.backlog - backlog, 0) * UNIT_WEIGHT / sums.weight;
	}
	ONCE(queue->served) = served;
	return sums;
}

/* Set the part of the rate that is kept for the late members, and return the speed of a waiting member of weight 1. `weight`
 * is that of all members with a backlog.
 *
 * The members without a backlog take their recent rates, and the late ones as much again, but none more than the share
 * of weight 1: what is kept for a weighted pod that wants no more would be lost. For example, a light pod that takes a fifth leaves each of two greedy pods a speed of 0.4.
 *
 * A rate is kept only while a greedy or bursting pod has packets to leave, because its purpose is to slow those pods. In
 * a crowd of light pods, every packet takes the first free time, so it would pile up as a backlog that has no packets.
 */
VERIFIED_ONCE __u64 divide_rate(__u32 queue_id, __u64 weight)
{
	struct fair_queue *queue = element(&nq_fair_queues, queue_id);
	__s64 late_part = 0, left_part;
	__u64 waiting_weight, late_units, span;

	if (!queue)
		return FULL_SPEED;
	waiting_weight = weight + ONCE(queue->late_weight);
	late_units = ONCE(queue->late_pods) * UNIT_WEIGHT;
	span = ONCE(queue->span) ?: 1;
	if (ONCE(queue->last_turn) > ONCE(queue->updated))
		late_part = min(fraction(ONCE(queue->kept_time), span),
				fraction(late_units, weight + late_units ?: 1));
	ONCE(queue->late_part) = late_part;
	if (!weight)
		return FULL_SPEED;
	left_part = WHOLE - late_part - fraction(ONCE(queue->late_time) + ONCE(queue->finished_time), span);
	return max((__u64)max(left_part, 0) * (FULL_SPEED / WHOLE * UNIT_WEIGHT) / weight,
		   FULL_SPEED * UNIT_WEIGHT / (waiting_weight + ONCE(queue->finished_weight)));
}

/* Bring a queue's model up to date, and return 0. This is due once an epoch while the queue has a backlog.
 *
 * `cost` is the queue's time for a byte. `is_fast` must follow from the configuration, not from lending: a change
 * makes the calendar inexact for a horizon.
 */
VERIFIED_ONCE int advance(__u32 queue_id, __s64 now, __s64 horizon, __u32 is_fast, __u64 cost)
{
	struct fair_queue *queue = element(&nq_fair_queues, queue_id);
	struct backlog *backlog = queue ? backlog_of(queue_id, queue) : NULL;
	__s64 elapsed, unused, recent_part;
	union sums sums;

	if (!queue || !backlog || ONCE(backlog->clock) <= now)
		return 0;
	ONCE(queue->is_fast) = is_fast;
	ONCE(queue->cost) = cost;
	ONCE(queue->span) = recent_span(horizon);
	catch_up(queue, backlog, horizon);
	elapsed = clamp(now - ONCE(queue->updated), 0, horizon);
	recent_part = fraction(elapsed, horizon);
	barrier_var(recent_part); /* saves the stack that `elapsed` and `horizon` would take during serve() */

	/* The others must not get the rate that is kept for late members, so it counts as backlog. If a quarter is kept,
	 * each millisecond adds 0.25 ms. serve() then divides only 0.75 ms among the others.
	 */
	unused = elapsed * ONCE(queue->late_part) >> FRACTION_SHIFT;
	__sync_fetch_and_add(&backlog->clock, unused);
	__sync_fetch_and_add(&backlog->booked, unused);
	ONCE(queue->updated) = now;
	ONCE(queue->late_after) = now + LATE_PERIODS * period_length(queue, horizon);

	sums = serve(queue_id, queue, ONCE(backlog->clock) - now);

	/* An average, because a sudden change would leave a gap between the departures of every pod. */
	ONCE(queue->speed) = average(ONCE(queue->speed), divide_rate(queue_id, sums.weight), recent_part);
	return 0;
}
