/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Judge what a pod asks of a fair queue, by how far it is ahead of 7/8 of an equal share.
 *
 * That lead is `member->light` minus the queue's `served`, which is what a pod has been served if it always waited.
 *
 * Example: at 10 Gbit/s, a service sends a reply of 1 MB beside four uploading pods. It is light for the first 160 KiB,
 * and bursting for the rest. About 4 ms later its share has caught up, and it is light again. The four are greedy.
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

/* A burst is about 8 MB. On a slow link it is less, because it has to fit the horizon. */
#define BURST_MESSAGES 48
#define MAX_BURST_TIME (24 * MILLISECOND)

/* A pod that is not greedy leaves at least an eighth of an equal share unused. */
#define UNUSED_PART 8

/* Return the time that a pod's lead grows by if it sends this long. It is 8/7 of it, so that a pod which sends 7/8 of
 * an equal share is charged the whole share.
 */
static __always_inline __s64 with_unused_part(__u64 time)
{
	return time + time / (UNUSED_PART - 1);
}

/* Add `duration`, which may be 0, to a member's lead, and return its enum demand. */
VERIFIED_ONCE int charge_demand(__u32 queue_id, __u32 slot, __s64 duration, __s64 message_time)
{
	const struct fair_queue *queue = element(&nq_fair_queues, queue_id);
	struct member *member = member_of(queue_id, slot);
	__s64 message = with_unused_part(message_time);
	__s64 burst = message, served;

	if (!queue || !member)
		return GREEDY;
	/* A shared limit has no bursts, because nothing keeps its queue short. */
	if (queue_id < LEVEL_QUEUES && message < MAX_BURST_TIME)
		burst = min(BURST_MESSAGES * message, MAX_BURST_TIME);
	served = ONCE(queue->served);
	if (!conforms(&member->light, served, with_unused_part(duration), burst))
		return GREEDY;
	return ONCE(member->light) - served > message ? BURSTING : LIGHT;
}
