/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Compare what a pod received in a cycle with its due: what the backend would have given it without lower windows. */
#pragma once

#include "cycle.h"
#include "download.h"

/* Of several equal pods, one is always a little faster in a single epoch. So only this much of its rate is due. */
#define FASTEST_PERCENT 93

/* Data counts as having waited on the node from a quarter of its flight time, or from four queue times. A shorter wait
 * also occurs on a link with room, when a few GSO packets meet.
 */
#define WAITING_PART 4
#define WAITING_QUEUE_TIMES 4

/* A backend serves the pods in turn, one GSO packet for each unit of weight. A pod with more than this in its queue,
 * for each unit, is ready for every turn. On a fast link, any burst causes such a queue, so the data must also have waited
 * for a noticeable time.
 */
#define STANDING_BYTES (96 << 10)

/* Where a turn is one frame, any queue is enough if its data has waited for this long. A window grows through the link's
 * queue, so on a slow link each needless step delays the services: twenty pods at 60 Mbit/s would grow theirs to 2 MB.
 */
#define STANDING_TIME (16 * MILLISECOND)

/* The bounded connections are due this percentage of their pod's traffic. Its other traffic, such as QUIC, fills the
 * pod's queue, through which small windows would get almost nothing.
 */
#define MIN_BOUNDED_PERCENT 75

/* Return how long the link would need for the data that waited for `wait` at the level's rate.
 *
 * A level with a third of the total needs three times as long to drain a queue, which is no reason to shrink its windows:
 * its data would then be late whenever the link's queue grows.
 */
static __always_inline __s64 at_total_rate(const struct settings *settings, __u64 wait)
{
	return wait * settings->level_rate / (settings->total_rate ?: 1);
}

/* Check whether a pod is ready for each of its turns. */
static __always_inline bool is_standing(const struct download *download, __u64 queued_bytes, __s64 level_wait)
{
	const struct cycle *cycle = &download->connection->cycle;
	/* With tc, the wait is an estimate, which is too high for a slow connection whose window arrives in one clump. */
	__s64 certain_wait = min(level_wait, ahead(cycle->ack_sent, cycle->began));

	if (queued_bytes > STANDING_BYTES / UNIT_WEIGHT * download->pod->membership.weight)
		return true;
	return download->settings->is_split && certain_wait > STANDING_TIME;
}

/* Return how much sooner than in `elapsed` the `bytes` would have arrived at `rate`. */
static __always_inline __s64 time_to_spare(__s64 elapsed, __u32 bytes, __u32 rate)
{
	return elapsed - bytes * MILLISECOND / (rate ?: 1);
}

/* Return the time that the pod's level has lost.
 *
 * On a full link, a larger window only lengthens the link's queue, and the other groups would answer with larger ones. So
 * beyond its sure rate, a level loses only the time for which the link had room.
 */
static __always_inline __s64 level_lost_time(const struct download *download, __s64 elapsed)
{
	const struct cycle *cycle = &download->connection->cycle;
	const struct settings *settings = download->settings;
	__u32 level_bytes = download->level->bytes - cycle->level_bytes_before;
	__u32 link_bytes = download->connection->link_bytes - cycle->link_bytes_before;
	__s64 below_level_rate = time_to_spare(elapsed, level_bytes, settings->level_rate);
	__s64 below_sure_rate = time_to_spare(elapsed, level_bytes, settings->sure_rate);
	__s64 link_room = time_to_spare(elapsed, link_bytes, settings->link_rate);

	return min(below_level_rate, max(link_room, below_sure_rate));
}

/* Return the part of the `elapsed` time that the pod has lost, which is negative if it had more than its due.
 *
 * - Its level as a whole got too little. That does not count if the pod's data waited on the node, because
 *   the backend has then held the pod back, for example by its limit.
 * - It got less than the fastest pod in its level, for their weights. That does not count if it always had data in its queue. Its window
 *   was then larger than necessary, by the time that the data waited beyond a short wait.
 * - Its other traffic crowded out the bounded connections.
 */
static __always_inline __s64 lost_time(const struct download *download, __s64 elapsed)
{
	const struct cycle *cycle = &download->connection->cycle;
	const struct level *level = download->level;
	__u64 pod_bytes = (__u32)(download->pod->bytes - cycle->pod_bytes_before);
	__u64 bounded_bytes = (__u32)(download->pod->bounded_bytes - cycle->bounded_bytes_before);
	__u64 due_bounded_bytes = pod_bytes * MIN_BOUNDED_PERCENT / 100;
	__u64 due_in_epoch = (__u64)level->most_in_last_epoch * download->pod->membership.weight / UNIT_WEIGHT * FASTEST_PERCENT / 100;
	__s64 lost = level_lost_time(download, elapsed);
	__u64 level_wait = queue_wait(download->connection, elapsed);
	__u64 queued_bytes = pod_bytes * level_wait / elapsed; /* Little's law */
	__s64 wait = at_total_rate(download->settings, level_wait);
	__s64 short_wait = min(flight_time(download) / WAITING_PART, download->settings->queue_time);

	if (bounded_bytes < due_bounded_bytes)
		return elapsed - elapsed * bounded_bytes / due_bounded_bytes;
	if (wait > min(flight_time(download) / WAITING_PART, WAITING_QUEUE_TIMES * download->settings->queue_time))
		lost = 0;
	if (is_standing(download, queued_bytes, level_wait) && wait > short_wait)
		return min(lost, short_wait - wait);
	if (download->pod->in_last_epoch < due_in_epoch)
		lost += elapsed - (pod_bytes << EPOCH_SHIFT) / due_in_epoch;
	return lost;
}
