/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Learn a connection's window scale, segment size and round trip from its handshake.
 *
 * The first SYN adds an entry. The peer's ACK of the pod's SYN or SYN-ACK establishes that entry.
 */
#pragma once

#include "entries.h"
#include "segment.h"

/* A longer handshake is taken as it is, because a Service's address can stand for near and distant peers. */
#define MAX_HANDSHAKE (25 * MILLISECOND)

#define PATH_LIFETIME (10 * SECOND)

/* Apply what the options of either end's SYN say. Without SACK, a loss in a small window needs a timeout. */
static __always_inline void agree_on(const struct options *options, struct connection *connection)
{
	__u16 segment_bytes = max(options->segment_bytes, DEFAULT_SEGMENT_BYTES);

	connection->segment_bytes = min(connection->segment_bytes ?: segment_bytes, segment_bytes);
	if (options->forbids_rewriting || !options->has_sack)
		connection->exclusion = OPTIONS;
}

/* Note what the pod's SYN or SYN-ACK says. Its options have been read. */
static __always_inline void begin_handshake(const struct segment *segment, struct connection *connection)
{
	connection->stage = POD_OPENED;
	connection->seen = segment->now;
	connection->first_sequence = bpf_ntohl(segment->tcp.seq) + 1;
	/* A SYN-ACK's window is an offer, and is not scaled. After a SYN, the peer waits for the window of the next ACK. */
	connection->edge = segment->tcp.ack ? bpf_ntohl(segment->tcp.ack_seq) + bpf_ntohs(segment->tcp.window) : 0;
	connection->scale = segment->options.scale;
	connection->max_segment_bytes = segment->options.segment_bytes;
	connection->is_accepted = segment->tcp.ack;
	agree_on(&segment->options, connection);
}

/* Follow the pod's SYN or SYN-ACK, whose options have been read. An entry that exists has only the peer's SYN. */
static __always_inline void follow_own_syn(struct segment *segment, struct pod *pod)
{
	struct connection *connection;

	remember(segment, pod, POD_OPENED);
	connection = bpf_map_lookup_elem(&nq_connections, &segment->key);
	if (connection)
		begin_handshake(segment, connection);
}

/* Follow the SYN with which a peer opens a connection. Its options have been read. */
static __always_inline void follow_peers_syn(struct segment *segment, struct pod *pod)
{
	struct connection *connection;

	remember(segment, pod, PEER_OPENED);
	connection = bpf_map_lookup_elem(&nq_connections, &segment->key);
	if (connection)
		agree_on(&segment->options, connection);
}

/* Return the shortest recent handshake with this peer. A single one may have waited in the line's queue, and the larger
 * window that follows from it would lengthen that queue.
 */
static __always_inline __u64 shortest_round_trip(struct segment *segment, const struct connection *connection)
{
	struct path_key *key = &segment->path_key;
	struct path *measured = &segment->path;
	const struct path *known;

	key->device = segment->key.device;
	key->peer_port = connection->is_accepted ? 0 : segment->key.peer_port;
	__builtin_memcpy(key->peer_address, segment->key.peer_address, sizeof(key->peer_address));
	measured->round_trip = segment->now - connection->seen;
	measured->expires = segment->now + PATH_LIFETIME;
	if (measured->round_trip > MAX_HANDSHAKE)
		return measured->round_trip;

	known = bpf_map_lookup_elem(&nq_paths, key);
	if (known && known->round_trip < measured->round_trip && segment->now < known->expires)
		return known->round_trip;
	bpf_map_update_elem(&nq_paths, key, measured, BPF_ANY);
	return measured->round_trip;
}

/* Establish an entry with the peer's answer, or return false if the packet is none. A SYN-ACK's options have been read. */
static __always_inline bool end_handshake(struct segment *segment, struct connection *connection)
{
	const struct tcphdr *tcp = &segment->tcp;

	/* A SYN must be answered by a SYN-ACK, and a SYN-ACK by a plain ACK. */
	if (!tcp->ack || tcp->syn == connection->is_accepted || bpf_ntohl(tcp->ack_seq) != connection->first_sequence)
		return false;
	if (tcp->syn) {
		agree_on(&segment->options, connection);
		if (!segment->options.has_scale)
			connection->scale = 0;
		connection->edge = bpf_ntohl(tcp->seq) + 1;
	}
	connection->round_trip = shortest_round_trip(segment, connection);
	connection->ack = bpf_ntohl(tcp->seq);
	connection->stage = ESTABLISHED;
	return true;
}
