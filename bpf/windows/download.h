/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Compute a connection's window, by the first three formulas of bound.h. */
#pragma once

#include "census.h"

/* The state that a connection's window follows from. */
struct download {
	const struct settings *settings;
	struct level *level;
	struct pod *pod;
	struct connection *connection;
};

static __always_inline __u64 flight_time(const struct download *download)
{
	return (__u64)download->connection->round_trip + download->settings->queue_time + max(download->connection->extra_time, 0);
}

/* Return the connection's equal part of what arrives at `rate` in `time`, in bytes. */
static __always_inline __u64 part_of(const struct download *download, __u64 rate, __u64 time)
{
	return rate * time / MILLISECOND / active(&download->level->pods) / active(&download->pod->connections);
}

static __always_inline __u64 path_bytes(const struct download *download)
{
	return part_of(download, download->settings->level_rate, download->connection->round_trip);
}

static __always_inline __u64 queue_bytes(const struct download *download)
{
	return part_of(download, download->settings->total_rate, flight_time(download) - download->connection->round_trip);
}
