/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Compare what a pod received in a round with its due: what the backend would have given it without lower windows. */
#pragma once

#include "download.h"

/* An estimate may be off by this much. It is also how far the bound of a job with a slow sender grows. */
#define MARGIN_PERCENT 175

/* Of several equal pods, one is always a little faster in a single epoch. So only this much of its rate is due. */
#define FASTEST_PERCENT 93

/* A pod has waited if its bytes spent this part of their flight time on the node. One queue time is enough too, because
 * the ebpf backend's early drops allow little more, however large the bound is.
 */
#define WAITING_PART 4

/* A short queue must last this many queue times, because a few GSO packets also meet on a link with room. */
#define SHORT_QUEUE_TIMES 4

/* A backend serves a pod one GSO packet at a time. So only a longer queue shows that the pod misses no turn. */
#define STANDING_BYTES (96 << 10)

/* A pod is also starved if the bounded connections have less than this percentage of its traffic. Its other traffic,
 * such as QUIC, fills the pod's queue, through which small windows would get almost nothing.
 */
#define MIN_BOUNDED_PERCENT 75

static __always_inline __u64 percent(__u64 part, __u64 whole)
{
	return 100 * part / (whole ?: 1);
}

/* How much a pod's data waited on the node in a round. */
enum queue { NO_QUEUE, SHORT_QUEUE, STANDING_QUEUE };

static __always_inline enum queue queue_in(const struct download *download, const struct round *round, __u64 elapsed)
{
	__u64 mean_wait = round->byte_waits / (round->bytes ?: 1);
	__u64 mean_backlog = round->byte_waits / elapsed; /* Little's law */
	__u64 part_of_flight = flight_time(download) / WAITING_PART;
	__u64 queue_time = download->settings->queue_time;

	if (mean_wait > min(part_of_flight, queue_time) && mean_backlog > STANDING_BYTES)
		return STANDING_QUEUE;
	return mean_wait > min(part_of_flight, SHORT_QUEUE_TIMES * queue_time) ? SHORT_QUEUE : NO_QUEUE;
}

/* Return the percentage of its due that the pod got in a round, had it been `speed_percent` as fast. The pod lacks
 * something in three cases:
 *
 * - L2 as a whole could have had more, unless the pod waited: then the cause is its limit, headroom or another level.
 * - It had less than L2's fastest pod, unless it missed no turn.
 * - Its other traffic crowded out the bounded connections.
 */
static __always_inline __u64 percent_of_due(const struct download *download, const struct round *round, __u64 elapsed,
					    __u64 speed_percent)
{
	enum queue queue = queue_in(download, round, elapsed);
	__u64 level_bytes = download->level->bytes - round->level_bytes_before;
	__u64 level_due = download->settings->level_rate * elapsed / MILLISECOND;
	__u64 fastest_bytes = download->level->most_in_last_epoch * elapsed >> EPOCH_SHIFT;
	__u64 of_level = speed_percent * level_bytes / (level_due ?: 1);
	/* The speed is an estimate, whose errors must not cost a pod its share beside others. So it has a margin there. */
	bool is_shared = active(&download->level->pods) > 1;
	__u64 sure_percent = is_shared ? max(speed_percent * 100 / MARGIN_PERCENT, 100) : speed_percent;
	__u64 of_fastest = sure_percent * round->bytes / (fastest_bytes * FASTEST_PERCENT / 100 ?: 1);
	__u64 of_pod = speed_percent * round->bounded_bytes / (round->bytes * MIN_BOUNDED_PERCENT / 100 ?: 1);

	return min(of_pod, min(queue == NO_QUEUE ? of_level : 100, queue == STANDING_QUEUE ? 100 : of_fastest));
}
