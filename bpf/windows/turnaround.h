/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Measure how quickly a sender can use its window.
 *
 * Data beyond an earlier right edge needs the ACK that moved that edge. The time from that ACK to such data is a
 * *turnaround*. It is one round trip if the sender was waiting for the ACK, and longer if it had nothing to send.
 * So a job's pauses do not show in its shortest turnaround.
 *
 * A sender that paces its data has only long turnarounds, like one that is far away. Timestamps tell them apart, if the
 * connection has them: the data of a sender that was waiting echoes the very ACK that moved the edge.
 */
#pragma once

#include "segment.h"

/* Begin to time this packet of the pod, unless one is being timed. Call it before the entry's edge is updated. */
static __always_inline void time_ack(struct __sk_buff *skb, struct segment *segment, struct connection *connection)
{
	if (connection->ack_sent)
		return;
	connection->ack_timestamp = read_timestamps(skb, segment) ? segment->timestamps.value : 0;
	ONCE(connection->edge_before_ack) = connection->edge;
	ONCE(connection->ack_sent) = segment->now;
}

/* End the timing if this data needed the timed ACK. A window probe may lie one byte beyond the edge. */
static __always_inline void time_data(struct __sk_buff *skb, struct segment *segment, struct connection *connection)
{
	__u32 ack_sent = ONCE(connection->ack_sent);
	__s32 elapsed = (__u32)segment->now - ack_sent;

	if (!ack_sent || ahead(end_of(segment), ONCE(connection->edge_before_ack)) <= 1)
		return;
	connection->has_awaited_ack = read_timestamps(skb, segment) && segment->timestamps.echo == connection->ack_timestamp;
	if (elapsed > 0) {
		connection->turnaround = elapsed;
		connection->shortest_in_round = min(connection->shortest_in_round ?: elapsed, elapsed);
		/* The handshake may have been slower, for example after an ARP request. */
		connection->round_trip = min(connection->round_trip, elapsed);
	}
	ONCE(connection->ack_sent) = 0;
}

/* Call this with a connection's first data in each of its pod's rounds. */
static __always_inline void age_turnarounds(struct connection *connection)
{
	connection->shortest_in_last_round = connection->shortest_in_round;
	connection->shortest_in_round = 0;
}

/* Return the shortest turnaround of this round and the last. */
static __always_inline __u64 shortest_turnaround(const struct connection *connection)
{
	return min(connection->shortest_in_round ?: SECOND, connection->shortest_in_last_round ?: SECOND);
}
