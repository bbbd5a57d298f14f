/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Let windows grow only into time that the link has to spare.
 *
 * Data arrives one round trip after the offer that allowed it, so pacing the offers paces the data. Each group has a token
 * bucket, whose *credit* grows at the level's rate. The path's part of each offer is taken from it. A window may keep its
 * size without credit, so the backend still decides the rates. It may only grow with credit.
 *
 * Example: at 1 Gbit/s, a path of 20 ms holds 2.5 MB. In slow start, a sender would put half of that into the link's queue,
 * which holds 700 kB. With paced offers, it adds about 300 kB in each round trip.
 */
#pragma once

#include "download.h"

/* The bucket holds the queue time, or this part of the round trip. A distant sender needs that many round trips to start. */
#define ROUND_TRIP_PART 8

/* A slow reader's ACKs come in clumps. For them, the bucket grows by the ACK's delay, up to this many times its size. */
#define MAX_DELAY_FACTOR 4

static __always_inline void add_credit(const struct download *download, __u64 now)
{
	const struct connection *connection = download->connection;
	struct level *level = download->level;
	__u64 rate = download->settings->level_rate;
	__u64 burst_time = max(download->settings->queue_time, connection->round_trip / ROUND_TRIP_PART);
	__u64 ack_delay = connection->window ? (__u32)((__u32)now - connection->last_arrival) : 0;
	__s64 most_credit = rate * (burst_time + min(ack_delay, MAX_DELAY_FACTOR * burst_time)) / MILLISECOND;
	__u64 elapsed = min(max(now - level->credited_at, 0), SECOND);
	__s64 credit = max(level->credit, -most_credit) + rate * elapsed / MILLISECOND;

	/* A near sender's small bucket must not take away the credit of a distant one. */
	level->credit = min(credit, max(most_credit, level->credit));
	level->credited_at = now;
}

/* Return the largest window up to `desired` that the credit allows after an ACK of `new_bytes`, but at least `least`.
 *
 * The credit is in bytes on the wire, and an edge counts only payload. The difference lets a queue build up on the node.
 * CPUs do not lock the credit, because an error lasts only for one round trip.
 */
static __always_inline __s64 paced_window(const struct download *download, __s64 desired, __s64 least, __s64 new_bytes)
{
	__s64 before = download->connection->window;
	__s64 window = min(desired, max(before + max(download->level->credit, 0), least));
	__u64 advance = max(new_bytes + window - before, 0);
	__u64 round_trip = download->connection->round_trip;

	/* The queue's part of a window needs no credit, so it takes none. Otherwise near senders could starve distant ones. */
	download->level->credit -= advance * round_trip / (round_trip + download->settings->queue_time ?: 1);
	return window;
}
