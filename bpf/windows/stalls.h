/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Give a connection that stalls under a lowered window its socket's window back, whatever the cause.
 *
 * A sender that finds its window too small waits for a timer, sends a window probe or what fits, and waits again. So a
 * stall shows as flights of about the same size, none larger than the window, with a silence before each. A heartbeat
 * looks the same. To tell them apart, the ACK of the third such flight offers the socket's window: the *trial*. A stalled
 * sender then goes on at once, and is left alone for a while. After a heartbeat the next silence follows, and the bound
 * applies again.
 *
 * A silence begins when the sender could go on: after the pod's ACK of several segments, or after its request. So a wait
 * on the node, a reader that pauses and a prompt answer are none.
 */
#pragma once

#include "segment.h"

/* The shortest timer is that of a delayed ACK, at 40 ms. FreeBSD's persist timer takes 5 s. Keep-alives are rarer. */
#define MIN_SILENCE (35 * MILLISECOND)
#define MAX_SILENCE (10 * SECOND)

/* A stalled connection is left alone for this many of its silences, and twice as long after each further stall. So new
 * stalls cost it a few percent. The verdict must end, because a long queue that drains during a trial looks the same.
 */
#define EXEMPT_SILENCES 64
#define MAX_DOUBLINGS 12

/* A connection that has not stalled for this long under lowered windows starts over. */
#define STALL_MEMORY (60 * SECOND)

/* A distant sender is silent for a round trip anyway. */
static __always_inline bool is_timers_silence(const struct connection *connection, __s32 silence)
{
	return silence >= (__s64)MIN_SILENCE + connection->round_trip;
}

/* Check whether the current flight has the size of the last, within a quarter. */
static __always_inline bool repeats_flight(const struct connection *connection)
{
	__u32 last_bytes = connection->last_flight_bytes;

	return connection->flight_bytes >= last_bytes - last_bytes / 4 && connection->flight_bytes <= last_bytes + last_bytes / 4;
}

/* Follow a packet of the pod, and decide whether it offers the socket's window. Call it before the ACK is updated. */
static __always_inline void note_own_packet(const struct segment *segment, struct connection *connection)
{
	__s32 silence = ahead(segment->now, connection->silent_since);
	/* Only the first data counts as a request, or an upload would hide a stalled download on the same connection. */
	bool is_request = segment->payload_bytes && !connection->has_request;
	/* The ACK of a single segment may have been delayed, and waiting for that each time is a stall too. */
	bool is_prompt_ack = ahead(bpf_ntohl(segment->tcp.ack_seq), connection->ack) > connection->segment_bytes;
	bool is_suspect = connection->has_repeated_flight && repeats_flight(connection);

	if (is_request && is_timers_silence(connection, silence))
		connection->trial_began = 0;
	/* The ebpf backend's mode `hold` delays the ACK instead of the data, so the silence may not even have begun. */
	if (silence > 0 && (is_request || is_prompt_ack || is_suspect))
		connection->silent_since = segment->now;
	connection->has_request |= is_request;
	if (is_suspect) {
		connection->trial_began = segment->now;
		connection->has_repeated_flight = false;
	}
}

/* Follow a packet of the peer. One without data counts only as a window probe, which repeats an old sequence number. */
static __always_inline void note_peers_packet(const struct segment *segment, struct connection *connection)
{
	__s32 silence = ahead(segment->now, connection->silent_since);
	__u32 offered_bytes = connection->window + (1 << connection->scale);

	if (!segment->payload_bytes && ahead(bpf_ntohl(segment->tcp.seq), connection->ack) >= 0)
		return;
	connection->silent_since = segment->now + segment->wait;
	connection->has_request = false;
	if (is_timers_silence(connection, silence)) {
		bool may_be_stall = silence <= MAX_SILENCE && connection->is_lowered && connection->flight_bytes <= offered_bytes;
		/* The sender has waited for a timeout, because the node had dropped this data. */
		bool was_dropped = segment->payload_bytes && segment->is_repeated;

		connection->has_repeated_flight = may_be_stall && !was_dropped && repeats_flight(connection);
		connection->last_flight_bytes = connection->flight_bytes;
		connection->last_silence = min(silence, MAX_SILENCE);
		connection->flight_bytes = 0;
		connection->trial_began = 0;
	}
	/* Data that follows this soon was sent before the larger window had reached the sender, which was not waiting.
	 * If that happens twice, the round trip is wrong instead: the handshake may have waited in the link's queue.
	 */
	if (connection->trial_began && !connection->had_early_data &&
	    (__u32)(segment->now - connection->trial_began) < connection->round_trip / 2) {
		connection->had_early_data = true;
		connection->trial_began = 0;
	}
	connection->flight_bytes = min((__u64)connection->flight_bytes + segment->payload_bytes, MAX_WINDOW);
	if (connection->trial_began && connection->flight_bytes > 2 * offered_bytes) {
		connection->stalls *= segment->now < connection->stalled_until + STALL_MEMORY;
		connection->stalled_until = segment->now + ((__u64)EXEMPT_SILENCES * connection->last_silence << connection->stalls);
		connection->stalls = min(connection->stalls + 1, MAX_DOUBLINGS);
		connection->trial_began = 0;
	}
}

/* A packet's wait in the tc backend's IFB is no silence of its sender. */
static __always_inline void note_delivery(const struct segment *segment, struct connection *connection)
{
	if (segment->payload_bytes)
		connection->silent_since = segment->now;
}
