/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Time a connection's window, and find out whether its sender had to wait for it.
 *
 * A *cycle* begins when a packet arrives. It lasts until the first data arrives that the ACK of that packet has allowed,
 * so it moves about one window. It has two parts:
 *
 * - The packet waits in the backend's queue, and its ACK may wait for the pod's program to read.
 * - The *turnaround* runs from that ACK to the data. It is one round trip if the sender was waiting for the ACK.
 *
 * A sender that pauses or paces its data has long turnarounds too, but a larger window would not make it faster. Two signs
 * show that it was not waiting. After a pause, it goes on with a part of the window that it had left unused. And the
 * timestamp in its data echoes a later ACK than the one that allowed the data.
 */
#pragma once

#include "segment.h"

/* Record the first ACK of the cycle's packet. Call it after `delivered` is updated, and before `edge` is. */
static __always_inline void note_ack(struct __sk_buff *skb, struct segment *segment, struct connection *connection)
{
	struct cycle *cycle = &connection->cycle;

	if (cycle->ack_sent || ahead(connection->delivered, cycle->first_sequence) <= 0)
		return;
	cycle->backlog = max(ahead(connection->received_end, connection->delivered), 0);
	cycle->ack_timestamp = read_timestamps(skb, segment) ? segment->timestamps.value : 0;
	ONCE(cycle->edge_before_ack) = connection->edge;
	ONCE(cycle->ack_sent) = segment->now;
}

/* Return how long the connection's data has waited in the backend's queue, in a cycle that took `elapsed`.
 *
 * The ebpf backend notes the wait on each packet. Otherwise it follows from the data that was still in the queue when the
 * pod sent its ACK, by Little's law. The ACK's own delay would not do, because a slow reader delays it too.
 */
static __always_inline __u64 queue_wait(const struct connection *connection, __u64 elapsed)
{
	const struct cycle *cycle = &connection->cycle;

	return max(cycle->wait, elapsed * cycle->backlog / max(connection->window, cycle->backlog + 1));
}

/* Follow the peer's data, and return whether it ends the cycle. */
static __always_inline bool ends_cycle(struct __sk_buff *skb, struct segment *segment, struct connection *connection,
				       __u64 flight_time)
{
	struct cycle *cycle = &connection->cycle;
	__u32 ack_sent = ONCE(cycle->ack_sent);
	__s32 turnaround = (__u32)segment->now - ack_sent;
	__s32 unused_bytes = ahead(cycle->edge_before_ack, bpf_ntohl(segment->tcp.seq));
	__s64 gap = min(ahead(segment->now, connection->last_arrival), turnaround);

	connection->last_arrival = segment->now;
	if (!cycle->began)
		return true;
	if (!ack_sent)
		return false;
	/* A sender that waits for its window has gaps too, but none is longer than its turnarounds. */
	if (gap > max(flight_time, connection->turnaround) && unused_bytes >= connection->segment_bytes)
		cycle->has_paused = true;
	/* A window probe may lie one byte beyond the edge. */
	if (ahead(end_of(segment), cycle->edge_before_ack) <= 1 || turnaround <= 0)
		return false;
	cycle->had_room = read_timestamps(skb, segment) && segment->timestamps.echo != cycle->ack_timestamp;
	connection->turnaround = turnaround;
	/* The handshake may have been slower, because it has waited in the link's queue. */
	connection->round_trip = min(connection->round_trip, turnaround);
	return true;
}
