/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Adopt a connection whose handshake the programs have missed, by reading what it agreed on from the pod's socket.
 *
 * Data from an uplink adds the entry, so a connection within the node gets none. The pod's next packet completes it:
 * that packet still belongs to its socket on the host-side device. A pod with a kernel of its own has no socket there.
 */
#pragma once

#include "segment.h"

#ifndef READS_SOCKETS
#define READS_SOCKETS 0

static __always_inline void adopt(struct __sk_buff *skb, struct segment *segment, struct connection *connection)
{
}

#else
#include <bpf/bpf_core_read.h>

#define MAX_FIELD 0xffff
#define SOCK_STREAM 1

/* The fields of include/linux/tcp.h that are read. libbpf finds their places in the running kernel. */
#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)
struct tcp_options_received {
	__u16 sack_ok : 3, rcv_wscale : 4;
	__u16 mss_clamp; /* the peer's segment size */
};

struct minmax_sample {
	__u32 v;
};

struct minmax {
	struct minmax_sample s[3];
};

struct tcp_sock {
	struct tcp_options_received rx_opt;
	struct minmax rtt_min;
	__u32 rcv_wnd, rcv_wup; /* the window and the ACK of the latest packet */
	__u16 advmss;
};
#pragma clang attribute pop

/* Return the TCP socket that has sent the packet, if any.
 *
 * On many kernels bpf_skc_to_tcp_sock checks only the protocol number. A raw socket can have that too, but is much
 * smaller, so the fields would be read from the memory behind it.
 */
static __always_inline struct tcp_sock *tcp_socket_of(struct __sk_buff *skb)
{
	struct bpf_sock *owner = skb->sk;

	owner = owner ? bpf_sk_fullsock(owner) : NULL;
	return owner && owner->type == SOCK_STREAM ? bpf_skc_to_tcp_sock(owner) : NULL;
}

/* Establish the entry if the packet is the latest of a readable socket. */
static __always_inline void adopt(struct __sk_buff *skb, struct segment *segment, struct connection *connection)
{
	struct tcp_sock *socket = tcp_socket_of(skb);
	__u32 ack = bpf_ntohl(segment->tcp.ack_seq);
	__u32 field = bpf_ntohs(segment->tcp.window);
	__u32 scale;

	if (!socket)
		return;
	scale = BPF_CORE_READ_BITFIELD(socket, rx_opt.rcv_wscale);
	/* Only the right scale turns the socket's window into the packet's. So this also rejects a read that went wrong. */
	if (!field || scale > MAX_SCALE || min(socket->rcv_wnd >> scale, MAX_FIELD) != field || socket->rcv_wup != ack)
		return;
	read_options(skb, segment);
	if (segment->options.forbids_rewriting || !BPF_CORE_READ_BITFIELD(socket, rx_opt.sack_ok))
		connection->exclusion = OPTIONS;
	connection->scale = scale;
	connection->ack = ack;
	connection->peers_ack = bpf_ntohl(segment->tcp.seq);
	connection->edge = ack + (field << scale);
	connection->max_segment_bytes = socket->advmss;
	connection->segment_bytes = max(min(socket->advmss, socket->rx_opt.mss_clamp), DEFAULT_SEGMENT_BYTES);
	connection->round_trip = socket->rtt_min.s[0].v;
	ONCE(connection->stage) = ESTABLISHED;
}
#endif
