/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Recognise the levels that have a busy service: a pod that is bursting (demand.h) again and again, and hardly greedy.
 * Kubernetes Services play no part in this.
 *
 * Only such a pod is worth the cost of early drops (early_drops.h). A long transfer is bursting too, while it starts and
 * after a loss. So each pod has a time, `service_from`, before which its bursts do not count.
 *
 * Example: a pod sends 1 MB ten times a second. Its first burst sets that time to a second later, and each burst from
 * then on marks its level for ten seconds. Another pod starts an upload, and is greedy before its second is over. Its
 * packets then push the time up to ten seconds ahead.
 */
#pragma once

#include "clock.h"

/* A pod's bursts count from this long after its first. That outlasts TCP's slow start over most paths. */
#define SERVICE_DELAY SECOND

/* A pod's past bursts and greed matter for at most this time. */
#define POD_MEMORY (10 * SECOND)

/* A greedy packet postpones `service_from` by this multiple of its time at its pod's share. So a service's rare
 * excess costs it little.
 */
#define GREED_FACTOR 8

/* CUBIC keeps this much of its window after a loss. */
#define CUBIC_PERCENT 70

/* Note a packet of a bursting pod. The host does not count, or its replies to monitoring would mark every node. */
static __always_inline void note_burst(struct level *level, struct queue *queue, __u32 slot, __s64 now)
{
	if (slot < SLOT_FIRST_POD)
		return;
	if (now > ONCE(queue->service_from) + POD_MEMORY)
		ONCE(queue->service_from) = now + SERVICE_DELAY;
	if (now < ONCE(queue->service_from))
		return;
	ONCE(queue->service_from) = now;
	ONCE(level->has_service_until) = now + POD_MEMORY;
	ONCE(level->service_slot) = slot;
}

/* Note a packet of a greedy pod. If that pod has marked its level, take the mark back, or it would cause its own drops. */
static __always_inline void note_greed(struct level *level, struct queue *queue, __u32 slot, __s64 now, __s64 duration)
{
	__s64 delay = max(ONCE(queue->service_from) - now, 0) + GREED_FACTOR * duration;

	ONCE(queue->service_from) = now + min(delay, POD_MEMORY);
	if (ONCE(level->service_slot) != slot)
		return;
	ONCE(level->has_service_until) = 0;
	ONCE(level->service_slot) = SLOT_NONE;
}

/* Check for a service in this level, or in a higher one while this level would keep its guarantee after a drop. */
static __always_inline bool yields_to_service(const struct point *point, const struct policy *policy, __u64 level,
					      __s64 now)
{
	bool has_spare_rate = 100 * ONCE(point->cost[level]) < CUBIC_PERCENT * cost_of(policy->guarantee[level]);

#pragma unroll
	for (int i = 0; i < LEVELS; i++)
		if (ONCE(point->levels[i].has_service_until) > now && (i == level || (i < level && has_spare_rate)))
			return true;
	return false;
}
