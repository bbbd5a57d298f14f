/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Write the window field of a pod's packet. It never exceeds the socket's, and never takes back an earlier offer. */
#pragma once

#include <stddef.h>

#include "bound.h"
#include "stalls.h"

#define START_WINDOW (64 << 10)

/* A sender that is further away needs more in flight than a line's queue holds, so a bound would only slow its start. */
#define MAX_ROUND_TRIP (5 * MILLISECOND)

/* Return whether the connection is bounded now, or why not. */
static __always_inline enum treatment treatment_of(const struct download *download, __u64 now)
{
	const struct connection *connection = download->connection;

	if (connection->stage != ESTABLISHED)
		return UNKNOWN_SCALE;
	if (connection->exclusion)
		return connection->exclusion;
	if (connection->round_trip > MAX_ROUND_TRIP)
		return DISTANT;
	return now < download->settings->expires ? BOUNDED : NO_SERVICE;
}

/* Return the window field for one of the pod's packets, and record the right edge that it offers. */
static __always_inline __u16 offer(const struct download *download, const struct segment *segment)
{
	struct connection *connection = download->connection;
	__s64 allowed = min(allowed_window(download), MAX_WINDOW);
	bool may_lower = treatment_of(download, segment->now) == BOUNDED && !connection->trial_began;
	__u32 ack = bpf_ntohl(segment->tcp.ack_seq);
	__u32 field = bpf_ntohs(segment->tcp.window);
	__u32 scale = connection->scale;
	__s64 acked_bytes;

	bpf_spin_lock(&connection->lock);
	acked_bytes = ahead(ack, connection->ack);
	/* A duplicate ACK counts as one only with the same window. And a large window grows no faster than in slow start,
	 * or the first connection of a burst would get the whole bound before the others are counted.
	 */
	if (acked_bytes > 0 || !connection->window) {
		connection->window = min(allowed, max(connection->window + acked_bytes, START_WINDOW));
		connection->ack = ack;
	}
	if (may_lower) {
		/* The right edge must never move back, so this rounds up. */
		__u64 window = max(connection->window, ahead(connection->edge, ack));

		field = min(field, (window + (1 << scale) - 1) >> scale);
	}
	if (ahead(ack + (field << scale), connection->edge) > 0)
		connection->edge = ack + (field << scale);
	bpf_spin_unlock(&connection->lock);
	connection->is_lowered = field < bpf_ntohs(segment->tcp.window);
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
