/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Decide how much a pod's senders may have in flight: its bound. A connection's window is an equal part of it.
 *
 *     path   = the level's rate * the shortest round trip
 *     queue  = the total * the queue time
 *     window = (path + queue) / the active pods / the pod's active connections
 *
 * The connection's extra time (bound.h) is normally about 0. It lengthens the queue time, or shortens the round trip.
 */
#pragma once

#include "census.h"

/* The state that a connection's window follows from. */
struct download {
	const struct settings *settings;
	struct level *level;
	struct pod *pod;
	struct connection *connection;
};

static __always_inline __u64 path_time(const struct download *download)
{
	return max((__s64)download->connection->round_trip + min(download->connection->extra_time, 0), 0);
}

static __always_inline __u64 queue_time(const struct download *download)
{
	return download->settings->queue_time + max(download->connection->extra_time, 0);
}

static __always_inline __u64 flight_time(const struct download *download)
{
	return path_time(download) + queue_time(download);
}

/* Return the connection's equal part of the bytes that arrive at `rate` in `time`. */
static __always_inline __u64 part_of(const struct download *download, __u64 rate, __u64 time)
{
	return rate * time / MILLISECOND / active(&download->level->pods) / active(&download->pod->connections);
}

static __always_inline __u64 path_bytes(const struct download *download)
{
	return part_of(download, download->settings->level_rate, path_time(download));
}

static __always_inline __u64 queue_bytes(const struct download *download)
{
	return part_of(download, download->settings->total_rate, queue_time(download));
}
