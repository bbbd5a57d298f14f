/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Decide what a reader gets that pauses for long.
 *
 * Linux sends no ACK while a program does not read, so only one window arrives during a pause. A window that lasts through
 * a long pause would fill the link's queue, so bound.h does not count such pauses as lost time. A reader gets such a window
 * nonetheless, if its pauses come so close together that the window saves it a tenth of its time. L2 and image pulls never
 * get it, because they must not delay a service.
 */
#pragma once

#include "download.h"
#include "ports.h"

#define LONG_PAUSE (20 * MILLISECOND)
#define PAUSE_PART 10

/* The window then lasts through a pause of up to the first time, and stays for the second. */
#define MAX_PAUSE (50 * MILLISECOND)
#define PAUSE_MEMORY (2 * SECOND)

static __always_inline bool may_cover_pauses(const struct membership *membership, const struct connection_key *key)
{
	return membership->covers_pauses && !(membership->has_pulls && port_kind_of(key) == PULL);
}

/* Return the least extra time. `long_pause` is 0 unless such a pause of the reader has cost its pod time. */
static __always_inline __s64 least_extra_time(const struct download *download, const struct segment *segment, __u64 long_pause)
{
	struct connection *connection = download->connection;
	__u64 saved_time = min(long_pause, MAX_PAUSE);
	__u32 now = segment->now;

	if (now - connection->covered_at > PAUSE_MEMORY)
		connection->covered_pause = 0;
	if (long_pause && may_cover_pauses(&download->pod->membership, &segment->key)) {
		if (now - connection->paused_at < PAUSE_PART * saved_time) {
			connection->covered_pause = saved_time;
			connection->covered_at = now;
		}
		connection->paused_at = now;
	}
	return connection->covered_pause ?: -(__s64)connection->round_trip;
}
