/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Tell a sender that its window holds back from one that is slow by itself.
 *
 * Each connection times one of the pod's ACKs at a time, until data arrives that the sender sent after it had that ACK.
 * Such data echoes the ACK's timestamp, or lies beyond the window's earlier right edge. The time is one round trip, or
 * longer if the sender had nothing to send.
 *
 * The data's sequence number shows how much the sender had in flight when the ACK reached it. If that was at least half
 * of its window, the time is a *turnaround*, and the window allows one such flight in each. A sender that has no
 * turnarounds would gain nothing from a larger window. Without timestamps the flight is unknown, so every time counts.
 */
#pragma once

#include "segment.h"

/* A sender that is held back may leave a third of its window unused, to collect a larger GSO packet. */
#define FILLED_PERCENT 50

/* A flight has followed a doubled window if it has grown to this percentage. */
#define FOLLOWED_PERCENT 175

/* Begin to time this packet of the pod, unless one is being timed. Call it before the entry's ACK and edge are updated. */
static __always_inline void time_ack(const struct segment *segment, struct connection *connection)
{
	struct timed_ack *timed = &connection->timed;
	__u32 timestamp = has_timestamps(segment) ? bpf_ntohl(segment->timestamps.value) : 0;
	/* The packets of one millisecond share a timestamp, so an echo says only that the first of them has arrived. */
	bool is_first = connection->last_timestamp && timestamp != connection->last_timestamp;

	connection->last_timestamp = timestamp;
	if (timed->sent || (timestamp && !is_first))
		return;
	ONCE(timed->timestamp) = timestamp;
	ONCE(timed->ack_before) = connection->ack;
	ONCE(timed->edge_before) = connection->edge;
	ONCE(timed->sent) = segment->now;
}

/* Check whether the sender had filled its window when the timed ACK reached it, and note how far. */
static __always_inline bool had_filled_window(__u32 sequence, struct connection *connection, __u64 allowed_bytes)
{
	__s64 flight_bytes = max(ahead(sequence, connection->timed.ack_before), 0);
	__u64 flight_percent = min(percent(flight_bytes, allowed_bytes), 100);

	connection->fullest_percent = max(connection->fullest_percent, flight_percent);
	if (flight_bytes <= ahead(connection->timed.edge_before, sequence))
		return flight_percent >= FILLED_PERCENT;
	/* A sender with a smaller scale never uses more than half of what the pod's packets offer. */
	connection->knows_scale = true;
	connection->widenings = 0;
	return true;
}

/* End the timing with a packet of data, if the sender had the timed ACK by then. */
static __always_inline void time_data(const struct segment *segment, struct connection *connection, __u64 allowed_bytes)
{
	struct timed_ack *timed = &connection->timed;
	__u32 sent = ONCE(timed->sent);
	__u32 sequence = bpf_ntohl(segment->tcp.seq);
	__s32 elapsed = (__u32)segment->now - sent;
	bool is_echo = timed->timestamp && has_timestamps(segment) &&
		       ahead(bpf_ntohl(segment->timestamps.echo), timed->timestamp) >= 0;

	/* A window probe may lie one byte beyond the edge. */
	if (!sent || (!is_echo && ahead(sequence + segment->payload_bytes, timed->edge_before) <= 1))
		return;
	if (elapsed > 0) {
		connection->round_trip = min(connection->round_trip, elapsed);
		if (!is_echo || had_filled_window(sequence, connection, allowed_bytes))
			connection->turnaround = min(connection->turnaround ?: elapsed, elapsed);
	}
	ONCE(timed->sent) = 0;
}

/* A peer may have understood a smaller window scale than the pod offered, as a server with SYN cookies can. It then looks
 * like a slow sender, because it never fills its window. So the window of such a connection is doubled once, and again
 * only while its flights follow. The pod's other windows stay as they are.
 */
static __always_inline void widen_if_misread(struct connection *connection)
{
	if (connection->knows_scale || connection->widenings >= connection->scale)
		return;
	if (100 * connection->fullest_percent < FOLLOWED_PERCENT * connection->widened_at_percent)
		return;
	connection->widened_at_percent = max(connection->fullest_percent, 1);
	connection->widenings++;
}

/* Return the shortest turnaround since the last call but one, or 0 for none. Call it when the pod has had too little. */
static __always_inline __u64 take_turnaround(struct connection *connection)
{
	__u64 latest = connection->turnaround;
	__u64 earlier = connection->last_turnaround;

	if (!latest && !earlier)
		widen_if_misread(connection);
	connection->last_turnaround = latest;
	connection->turnaround = 0;
	connection->fullest_percent = 0;
	return min(latest ?: earlier, earlier ?: latest);
}
