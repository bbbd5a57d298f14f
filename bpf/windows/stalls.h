/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Give a connection that stalls under a lowered window its socket's window back, whatever the cause.
 *
 * A sender that finds its window too small waits for a timer, sends a probe or what fits, and waits again. So a stall
 * shows as several silences in a row, with at most one window between them. A heartbeat looks the same. To tell them
 * apart, the socket's window passes once. A stalled sender then goes on at once, and is left alone for good. After a
 * heartbeat, the next silence follows, and the window is lowered again.
 *
 * A silence begins when the sender could go on: at the pod's ACK, or at its request. So a wait on the node, a reader
 * that pauses and a prompt answer are none.
 */
#pragma once

#include "segment.h"

/* RFC 9293 lets a sender hold back a small segment for 0.1 to 1 s; FreeBSD takes 5 s. Keep-alives are rarer. */
#define MIN_SILENCE (100 * MILLISECOND)
#define MAX_SILENCE (10 * SECOND)

#define STALL_SILENCES 3

static __always_inline bool may_be_stalled(const struct connection *connection)
{
	return connection->silences >= STALL_SILENCES;
}

/* Follow a packet of the pod. Call it before the entry's ACK is updated. */
static __always_inline void await_sender(const struct segment *segment, struct connection *connection)
{
	/* Only the first data counts as a request, or an upload would hide a stalled download on the same connection. */
	bool is_request = segment->payload_bytes && !connection->has_asked;

	if (is_request || ahead(bpf_ntohl(segment->tcp.ack_seq), connection->ack) > 0)
		connection->silent_since = segment->now;
	connection->has_asked |= is_request;
}

/* Follow a packet of the peer. One without data counts only as a probe, which repeats an old sequence number. */
static __always_inline void hear_sender(const struct segment *segment, struct connection *connection)
{
	__s32 silence = (__u32)segment->now - connection->silent_since;
	__u32 offered_bytes = connection->window + (1 << connection->scale);

	if (!segment->payload_bytes && ahead(bpf_ntohl(segment->tcp.seq), connection->ack) >= 0)
		return;
	connection->silent_since = segment->now;
	connection->has_asked = false;
	if (silence >= (__s32)MIN_SILENCE) {
		bool is_suspect = silence <= MAX_SILENCE && connection->is_lowered && !may_be_stalled(connection);

		connection->silences = is_suspect ? connection->silences + 1 : 0;
		connection->flight_bytes = 0;
	}
	if (!connection->silences)
		return;
	connection->flight_bytes += segment->payload_bytes;
	if (connection->flight_bytes <= offered_bytes)
		return;
	if (may_be_stalled(connection))
		connection->exclusion = STALLED;
	connection->silences = 0;
}
