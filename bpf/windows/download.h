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
	return (__u64)download->connection->round_trip + download->settings->queue_time + download->pod->extra_time;
}

/* Return the connection's equal part of its pod's bound, in bytes. */
static __always_inline __u64 allowed_window(const struct download *download)
{
	__u64 bound = download->settings->total_rate * flight_time(download) / MILLISECOND / active(&download->level->pods);

	return max(bound / active(&download->pod->connections), MIN_SEGMENTS * download->connection->segment_bytes);
}
