/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Write the window field of a pod's packet. It never exceeds the socket's, and never takes back an earlier offer. */
#pragma once

#include <stddef.h>

#include "bound.h"
#include "pacing.h"
#include "stalls.h"

#define START_WINDOW (64 << 10)

/* Return whether the connection is bounded now, or why not. */
static __always_inline enum treatment treatment_of(const struct download *download, __u64 now)
{
	const struct connection *connection = download->connection;

	if (connection->stage != ESTABLISHED)
		return UNKNOWN_SCALE;
	if (connection->exclusion)
		return connection->exclusion;
	if (now < connection->stalled_until)
		return STALLED;
	return now < download->settings->expires ? BOUNDED : NO_SERVICE;
}

/* Compute the connection's window after an ACK of `new_bytes`. */
static __always_inline void resize(const struct download *download, __s64 new_bytes, __u64 now)
{
	struct connection *connection = download->connection;
	__s64 queue = queue_bytes(download);
	__s64 least = max((__u64)queue / active(&download->pod->connections, 1), MIN_SEGMENTS * connection->segment_bytes);
	__s64 bound = min(max(part_by_need(download, queue + path_bytes(download), new_bytes), least), MAX_WINDOW);
	/* A large window grows no faster than in slow start, or the first connection of a burst would get the whole bound
	 * before the others are counted.
	 */
	__s64 desired = min(bound, max(connection->window + new_bytes, START_WINDOW));

	add_credit(download, now);
	connection->window = paced_window(download, desired, least, new_bytes);
	connection->is_at_bound = connection->window == bound;
}

/* Return how far beyond its ACK the pod's packet should put the right edge.
 *
 * The window counts from the highest data that has been delivered, because nothing below it is in flight. So the sender
 * can go on during a loss, and notices without a timeout if its retransmission is lost too.
 *
 * The pod's own data on the connection is added, because its ACKs wait behind that data.
 */
static __always_inline __s64 lowered_window(const struct segment *segment, const struct connection *connection)
{
	__s64 beyond_loss_bytes = ahead(connection->delivered, bpf_ntohl(segment->tcp.ack_seq));
	__s64 own_bytes = ahead(bpf_ntohl(segment->tcp.seq), connection->peers_ack);

	return connection->window + max(beyond_loss_bytes, 0) + max(own_bytes, 0);
}

/* Return the window field for one of the pod's packets, and record the right edge that it offers. */
static __always_inline __u16 offer(struct __sk_buff *skb, struct segment *segment, const struct download *download)
{
	struct connection *connection = download->connection;
	bool may_lower = treatment_of(download, segment->now) == BOUNDED && !connection->trial_began;
	__u32 delivered = acknowledged_end(skb, segment);
	__s64 new_bytes = connection->window ? ahead(delivered, connection->delivered) : 0;
	__u32 ack = bpf_ntohl(segment->tcp.ack_seq);
	__u32 field = bpf_ntohs(segment->tcp.window);
	__u32 scale = connection->scale;

	/* A duplicate ACK without SACK counts as one only with the same window. */
	if (new_bytes > 0 || !connection->window) {
		connection->delivered = delivered;
		resize(download, new_bytes, segment->now);
	}
	note_ack(skb, segment, connection);
	bpf_spin_lock(&connection->lock);
	if (ahead(ack, connection->ack) > 0)
		connection->ack = ack;
	if (may_lower) {
		/* The right edge must never move back, so this rounds up. */
		__u64 window = max(lowered_window(segment, connection), ahead(connection->edge, ack));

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
