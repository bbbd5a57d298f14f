/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Write the window field of a pod's packet. It never exceeds the socket's, and never takes back an earlier offer. */
#pragma once

#include <stddef.h>

#include "bound.h"
#include "stalls.h"

#define START_WINDOW (64 << 10)

#define BURST_PART 8
#define PACE_SLACK 100

/* Return whether the connection is bounded now, or why not. */
static __always_inline enum treatment treatment_of(const struct download *download, __u64 now)
{
	const struct connection *connection = download->connection;

	if (connection->stage != ESTABLISHED)
		return UNKNOWN_SCALE;
	if (connection->exclusion)
		return connection->exclusion;
	return now < download->settings->expires ? BOUNDED : NO_SERVICE;
}

static __always_inline void add_credit(const struct download *download, __s64 new_bytes, __u64 now)
{
	const struct settings *settings = download->settings;
	struct level *level = download->level;
	__u64 rate = settings->level_rate + settings->total_rate / PACE_SLACK;
	__u64 burst_time = max(settings->queue_time, download->connection->round_trip / BURST_PART);
	__u32 held_time = (__u32)now - download->connection->last_arrival;
	__s64 most_credit = rate * (burst_time + (new_bytes ? min(held_time, 4 * burst_time) : 0)) / MILLISECOND;
	__u64 elapsed = min(max(now - level->credited_at, 0), SECOND);

	level->credit = min(max(level->credit, -most_credit) + rate * elapsed / MILLISECOND, max(most_credit, level->credit));
	level->credited_at = now;
}

/* Size the window anew, after an ACK of `new_bytes`. */
static __always_inline void resize(const struct download *download, __s64 new_bytes)
{
	struct connection *connection = download->connection;
	__s64 least = max(queue_bytes(download), MIN_SEGMENTS * connection->segment_bytes);
	__s64 allowed = min(max(queue_bytes(download) + path_bytes(download), least), MAX_WINDOW);
	__s64 before = connection->window;
	__s64 paced = max(before + max(download->level->credit - new_bytes, 0), least);
	__s64 started = max(before + new_bytes, START_WINDOW);
	__s64 window = min(allowed, min(paced, started));

	download->level->credit -= max(new_bytes + window - before, 0);
	connection->window = window;
	connection->is_at_bound = window == allowed;
}

/* Return the window field for one of the pod's packets, and record the right edge that it offers. */
static __always_inline __u16 offer(struct __sk_buff *skb, struct segment *segment, const struct download *download)
{
	struct connection *connection = download->connection;
	bool may_lower = treatment_of(download, segment->now) == BOUNDED && !connection->trial_began;
	__u32 ack = bpf_ntohl(segment->tcp.ack_seq);
	__u32 field = bpf_ntohs(segment->tcp.window);
	__u32 delivered = acknowledged_end(skb, segment);
	__s64 new_bytes = connection->window ? ahead(delivered, connection->delivered) : 0;
	__u32 scale = connection->scale;
	__s64 sent_bytes = max(ahead(bpf_ntohl(segment->tcp.seq), connection->peers_ack), 0);

	/* A duplicate ACK without SACK counts as one only with the same window. */
	if (new_bytes > 0 || !connection->window) {
		connection->delivered = delivered;
		add_credit(download, new_bytes, segment->now);
		resize(download, new_bytes);
	}
	note_ack(skb, segment, connection);
	bpf_spin_lock(&connection->lock);
	if (ahead(ack, connection->ack) > 0)
		connection->ack = ack;
	if (may_lower) {
		/* The right edge must never move back, so this rounds up. */
		__u64 window = max(connection->window + max(ahead(connection->delivered, ack), 0) + sent_bytes, ahead(connection->edge, ack));

		field = min(field, (window + (1 << scale) - 1) >> scale);
	}
	if (ahead(ack + (field << scale), connection->edge) > 0)
		connection->edge = ack + (field << scale);
	bpf_spin_unlock(&connection->lock);
	connection->is_lowered = field < bpf_ntohs(segment->tcp.window);
	connection->is_at_bound &= connection->is_lowered;
	return field;
}

static __always_inline void write_window(struct __sk_buff *skb, struct segment *segment, __be16 window)
{
	__be16 before = segment->tcp.window;

	if (window == before)
		return;
	segment->tcp.window = window;
	/* The checksum lies behind the window. Once it is writable, the second write cannot fail. */
	if (!bpf_l4_csum_replace(skb, segment->tcp_offset + offsetof(struct tcphdr, check), before, window, sizeof(window)))
		bpf_skb_store_bytes(skb, segment->tcp_offset + offsetof(struct tcphdr, window), &segment->tcp.window,
				    sizeof(window), 0);
}
