/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Keep conntrack from resetting a lowered connection, by showing it a large window that the sender ignores.
 *
 * Before Linux 6.1, conntrack accepts a late packet only within the largest window that it has seen. A node or a NAT gateway
 * does not translate an older packet, takes it for its own, and answers the sender with a reset. The pod sees none of this.
 *
 * So a lowered connection sends a *keep-alive* with the largest window field. It is a copy of one of the pod's ACKs, with
 * a sequence number that the peer has already acknowledged. Conntrack records its window. The peer answers it with an
 * ACK and drops it, before it reads the window (RFC 9293, 3.10.7.4).
 *
 * Example: a pod's windows are 8 kB with a scale of 7, so the largest was the 64 kB of its SYN. At 100 Mbit/s, a packet
 * may then be 5 ms late. After the keep-alive, the margin is 8 MB or 670 ms, and no socket with that scale offers more.
 */
#pragma once

#include <stddef.h>

#include "segment.h"

#define KEEP_ALIVE_FIELD 0xffff

/* A short exchange needs no keep-alive, because the SYN's window covers it. A keep-alive can be lost, so it is repeated. */
#define FIRST_KEEP_ALIVE_BYTES (16 << 10)
#define KEEP_ALIVE_INTERVAL_BYTES (4 << 20)

/* Follow a packet of the peer. */
static __always_inline void count_for_keep_alive(const struct segment *segment, struct connection *connection)
{
	if (connection->keep_alive_bytes < FIRST_KEEP_ALIVE_BYTES)
		connection->keep_alive_bytes += segment->payload_bytes;
}

/* Check whether the pod's packet is such a keep-alive, which passes the hook like the ACK that it was copied from. */
static __always_inline bool is_keep_alive(const struct segment *segment, const struct connection *connection)
{
	return segment->tcp.window == KEEP_ALIVE_FIELD && !segment->payload_bytes &&
	       ahead(bpf_ntohl(segment->tcp.seq), connection->peers_ack) < 0;
}

/* The same on an uplink. The copy has no socket, so its cgroup must not choose the connection's receiver. */
static __always_inline bool is_hosts_keep_alive(const struct __sk_buff *skb, const struct segment *segment)
{
	return segment->tcp.window == KEEP_ALIVE_FIELD && !skb->sk;
}

/* Replace a packet's sequence number and window. Once the checksum is writable, the other writes cannot fail. */
static __always_inline bool rewrite(struct __sk_buff *skb, struct segment *segment, __u32 tcp_offset, __be32 old_sequence,
				    __be16 old_window)
{
	struct tcphdr *tcp = &segment->tcp;
	__u32 checksum_offset = tcp_offset + offsetof(struct tcphdr, check);

	if (bpf_l4_csum_replace(skb, checksum_offset, old_sequence, tcp->seq, sizeof(tcp->seq)))
		return false;
	bpf_l4_csum_replace(skb, checksum_offset, old_window, tcp->window, sizeof(tcp->window));
	bpf_skb_store_bytes(skb, tcp_offset + offsetof(struct tcphdr, seq), &tcp->seq, sizeof(tcp->seq), 0);
	bpf_skb_store_bytes(skb, tcp_offset + offsetof(struct tcphdr, window), &tcp->window, sizeof(tcp->window), 0);
	return true;
}

/* Send a keep-alive beside the pod's packet, if one is due.
 *
 * Call it last: on an egress hook the copy runs through the programs at once, and overwrites `segment`.
 */
static __always_inline void send_keep_alive(struct __sk_buff *skb, struct segment *segment, struct connection *connection)
{
	__u32 tcp_offset = segment->tcp_offset;
	__be32 sequence = segment->tcp.seq;
	__be16 window = segment->tcp.window;
	__be32 acked_sequence = bpf_htonl(connection->peers_ack - 1);

	if (connection->keep_alive_bytes < FIRST_KEEP_ALIVE_BYTES || !connection->is_lowered || segment->payload_bytes)
		return;
	connection->keep_alive_bytes = FIRST_KEEP_ALIVE_BYTES - KEEP_ALIVE_INTERVAL_BYTES;
	segment->tcp.seq = acked_sequence;
	segment->tcp.window = KEEP_ALIVE_FIELD;
	if (!rewrite(skb, segment, tcp_offset, sequence, window))
		return;
	bpf_clone_redirect(skb, skb->ifindex, skb->ingress_ifindex == skb->ifindex ? BPF_F_INGRESS : 0);
	segment->tcp.seq = sequence;
	segment->tcp.window = window;
	rewrite(skb, segment, tcp_offset, acked_sequence, KEEP_ALIVE_FIELD);
}
