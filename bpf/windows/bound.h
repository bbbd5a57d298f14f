/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* TODO */
#pragma once

#include "cycle.h"
#include "due.h"

#define TOLERATED_PERCENT 3
#define GROWTH_TIME (8 * MILLISECOND)
#define MAX_BATCH_PAUSE (20 * MILLISECOND)
#define L2 2

static __always_inline void adjust_extra_time(const struct download *download, __u64 now)
{
	struct connection *connection = download->connection;
	const struct cycle *cycle = &connection->cycle;
	__s64 elapsed = max((__u32)((__u32)now - cycle->began), 1);
	__u32 reading_time = cycle->ack_sent - cycle->began - queue_wait(connection, elapsed);
	bool is_batch_pause = download->pod->group == L2 && (__s32)reading_time > (__s32)MAX_BATCH_PAUSE;
	bool was_held = connection->is_at_bound && !cycle->had_room && !is_batch_pause;
	__s64 lost = max(lost_time(download, elapsed), -elapsed);
	__s64 excess = (was_held ? lost : min(lost, 0)) - elapsed * TOLERATED_PERCENT / 100;
	__u64 step = (__u64)(excess < 0 ? -excess : excess) * flight_time(download) / max(GROWTH_TIME, 2 * elapsed);
	__s64 extra_time = excess < 0 ? connection->extra_time - step : connection->extra_time + step;

	connection->extra_time = min(max(extra_time, -(__s64)download->settings->queue_time), SECOND);
	if (was_held && excess <= 0)
		download->pod->held_rounds++;
}

static __always_inline void follow_data(struct __sk_buff *skb, struct segment *segment, const struct download *download)
{
	struct connection *connection = download->connection;

	__sync_fetch_and_add(&download->pod->bounded_bytes, segment->wire_bytes);
	if (!ends_cycle(skb, segment, connection, flight_time(download)))
		return;
	if (connection->cycle.began && segment->now < download->settings->expires)
		adjust_extra_time(download, segment->now);
	connection->cycle = (struct cycle){
		.began = segment->now,
		.first_sequence = bpf_ntohl(segment->tcp.seq),
		.wait = segment->wait,
		.level_bytes_before = download->level->bytes,
		.pod_bytes_before = download->pod->bytes,
		.bounded_bytes_before = download->pod->bounded_bytes,
	};
}
