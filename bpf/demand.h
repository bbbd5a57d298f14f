/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Judge what a pod asks of a fair queue, by how far it is ahead of 7/8 of an equal share.
 *
 * Two budgets measure that lead, one up to a message and one up to a burst. Both refill with the queue's `served`, which
 * is what a pod has been served if it always waited. The first forgets an excess soon, so a pod's small messages do not
 * pay for an earlier transfer.
 *
 * Example: at 10 Gbit/s, a service sends a reply of 1 MB beside four uploading pods. It is light for the first 160 KiB,
 * and bursting for the rest. A millisecond later it is light again, and after 4 ms it has its whole burst back.
 * The four are greedy.
 */
#pragma once

#include "fluid.h"

enum demand {
	LIGHT,    /* at most one message ahead */
	BURSTING, /* at most one burst ahead */
	GREEDY,
};

/* A message of 128 KiB with its headers, and some small packets beside it. */
#define MESSAGE_BYTES (160 << 10)

/* A burst is about 8 MB. On a slow link it is less, so that other pods do not wait long behind it. */
#define BURST_MESSAGES 48
#define MAX_BURST_TIME (24 * MILLISECOND)

/* A pod that is not greedy leaves at least an eighth of an equal share unused. */
#define UNUSED_PART 8

/* Return the time that a pod's budgets are charged for sending this long. It is 8/7 of it, so that a pod which sends 7/8 of
 * an equal share is charged the whole share.
 */
static __always_inline __s64 with_unused_part(__u64 time)
{
	return time + time / (UNUSED_PART - 1);
}

static __always_inline __s64 burst_time(__s64 message_time)
{
	return min(BURST_MESSAGES * with_unused_part(message_time), MAX_BURST_TIME);
}

/* Return a pod's budget for bursts. A shared limit has none, because nothing keeps its queue short. */
static __always_inline __s64 *burst_budget(__u32 queue_id, __u32 slot)
{
	return queue_id < LEVEL_QUEUES ? element(&nq_bursts, queue_id * SLOTS + slot) : NULL;
}

/* Charge a packet to its pod's two budgets, and return the packet's enum demand. `message_time` is that of MESSAGE_BYTES
 * at the queue's rate.
 */
VERIFIED_ONCE int charge_demand(__u32 queue_id, __u32 slot, __s64 duration, __s64 message_time)
{
	const struct fair_queue *queue = element(&nq_fair_queues, queue_id);
	struct member *member = member_of(queue_id, slot);
	__s64 *burst = burst_budget(queue_id, slot);
	__s64 charge = with_unused_part(duration);
	bool fits_burst;

	if (!queue || !member)
		return GREEDY;
	fits_burst = burst && conforms(burst, ONCE(queue->served), charge, burst_time(message_time));
	if (conforms(&member->light, ONCE(queue->served), charge, with_unused_part(message_time)))
		return LIGHT;
	return fits_burst ? BURSTING : GREEDY;
}

/* Return a pod's enum demand in a level by its budget for bursts alone, and charge nothing. On a fast link, one epoch
 * refills the other budget, so that single packets of a greedy pod are light.
 */
static __always_inline enum demand lasting_demand(__u32 queue_id, __u32 slot, __s64 served, __s64 message_time)
{
	const __s64 *burst = burst_budget(queue_id, slot);
	__s64 lead = burst ? ONCE(*burst) - served : 0;

	if (lead <= with_unused_part(message_time))
		return LIGHT;
	return lead <= burst_time(message_time) ? BURSTING : GREEDY;
}
