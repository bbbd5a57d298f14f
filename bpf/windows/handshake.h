/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Learn a connection's window scale and round trip from its handshake.
 *
 * The pod's SYN or SYN-ACK adds an entry, and the peer's ACK of it establishes that entry. A connection without an
 * entry keeps its socket's windows. So forgetting one is always safe, and is the answer to every doubt.
 */
#pragma once

#include "census.h"
#include "segment.h"

/* A sender that is further away needs more in flight than a line's queue holds, so a bound would only slow its start. */
#define MAX_ROUND_TRIP (5 * MILLISECOND)

/* No line's queue explains a longer handshake. A Service's address can stand for near and distant peers. */
#define MAX_HANDSHAKE (25 * MILLISECOND)

#define PATH_LIFETIME (10 * SECOND)

static __always_inline void forget(struct segment *segment, struct pod *pod, const struct connection *connection)
{
	leave(&pod->connections, connection->counted_in);
	if (!bpf_map_delete_elem(&nq_connections, &segment->key))
		__sync_fetch_and_add(&pod->entries, -1);
}

/* Add an entry for the pod's SYN or SYN-ACK. The latter has only the options that both ends agree on. */
static __always_inline void begin_handshake(struct __sk_buff *skb, struct segment *segment, struct pod *pod)
{
	const __s64 *max_entries = bpf_map_lookup_elem(&nq_max_entries, &segment->key.device);
	struct connection *connection;

	if (!max_entries || pod->entries >= *max_entries || !read_options(skb, segment))
		return;
	if (bpf_map_update_elem(&nq_connections, &segment->key, segment->empty_connection, BPF_NOEXIST))
		return;
	__sync_fetch_and_add(&pod->entries, 1);
	connection = bpf_map_lookup_elem(&nq_connections, &segment->key);
	if (!connection)
		return;
	connection->seen = segment->now;
	connection->first_sequence = bpf_ntohl(segment->tcp.seq) + 1;
	/* A SYN-ACK's window is an offer, and is not scaled. After a SYN, the peer waits for the window of the next ACK. */
	connection->edge = segment->tcp.ack ? bpf_ntohl(segment->tcp.ack_seq) + bpf_ntohs(segment->tcp.window) : 0;
	connection->scale = segment->options.scale;
	connection->segment_bytes = max(segment->options.segment_bytes, DEFAULT_SEGMENT_BYTES);
	connection->is_accepted = segment->tcp.ack;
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

/* Establish an entry with the peer's answer. Return false if the connection must keep its socket's windows. */
static __always_inline bool end_handshake(struct __sk_buff *skb, struct segment *segment, struct connection *connection)
{
	const struct tcphdr *tcp = &segment->tcp;

	/* A SYN must be answered by a SYN-ACK, and a SYN-ACK by a plain ACK. */
	if (!tcp->ack || tcp->syn == connection->is_accepted || bpf_ntohl(tcp->ack_seq) != connection->first_sequence)
		return false;
	if (tcp->syn) {
		if (!read_options(skb, segment))
			return false;
		if (!segment->options.has_scale)
			connection->scale = 0;
		connection->edge = bpf_ntohl(tcp->seq) + 1;
	}
	connection->round_trip = shortest_round_trip(segment, connection);
	connection->ack = bpf_ntohl(tcp->seq);
	connection->is_established = connection->round_trip <= MAX_ROUND_TRIP;
	return connection->is_established;
}
