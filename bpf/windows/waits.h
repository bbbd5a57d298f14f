/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Measure how long a backend keeps a pod's data waiting, and how long the pod keeps its senders waiting.
 *
 * The ebpf backend has noted the wait on the packet (../handover.h). The tc backend sends the packet through an IFB, after
 * which it passes the hook again. There, each connection times one packet at a time.
 * The pod's ACKs would not serve for that, because a slow reader or a busy CPU delays them too.
 */
#pragma once

#include "segment.h"

/* A packet that has been timed for longer is from a time without the IFB. */
#define MAX_WAIT SECOND

static __always_inline void note_arrival(const struct segment *segment, struct pod *pod, struct connection *connection)
{
	if (segment->wait)
		__sync_fetch_and_add(&pod->round.byte_waits, (__u64)segment->wait * segment->wire_bytes);
	connection->last_arrival = segment->now;
	connection->untimed_bytes += segment->wire_bytes;
	if (!connection->timed_since) {
		connection->timed_sequence = bpf_ntohl(segment->tcp.seq);
		connection->timed_since = segment->now;
	}
}

/* If the timed packet was dropped, the next one ends the timing. */
static __always_inline void note_return_from_ifb(const struct segment *segment, struct pod *pod,
						 struct connection *connection)
{
	__u64 wait = (__u32)(segment->now - connection->timed_since);

	if (!connection->timed_since)
		return;
	if (wait < MAX_WAIT) {
		if (ahead(bpf_ntohl(segment->tcp.seq), connection->timed_sequence) < 0)
			return;
		__sync_fetch_and_add(&pod->round.byte_waits, wait * connection->untimed_bytes);
	}
	connection->timed_since = 0;
	connection->untimed_bytes = 0;
}

/* Linux may hold back an ACK until the program reads. A program that reads every 2 ms then gets one lowered window in
 * 2 ms, however short the round trip is, and needs a larger one. Call this before the entry's ACK is updated.
 */
static __always_inline void note_ack(const struct segment *segment, struct pod *pod, const struct connection *connection)
{
	__s64 acked_bytes = ahead(bpf_ntohl(segment->tcp.ack_seq), connection->ack);
	__u64 wait = (__u32)(segment->now - connection->last_arrival);

	if (connection->is_lowered && acked_bytes > 0 && wait < MAX_WAIT)
		__sync_fetch_and_add(&pod->round.byte_ack_waits, wait * acked_bytes);
}
