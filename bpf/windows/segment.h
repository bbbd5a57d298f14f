/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Read a TCP segment's headers and options. */
#pragma once

#include "maps.h"

#define DEFAULT_SEGMENT_BYTES 536
#define MAX_SCALE 14
#define MAX_OPTIONS 12
#define TIMESTAMPS_HEADER 0x0101080a

enum option { END, NO_OPERATION, SEGMENT_SIZE, SCALE, SACK_PERMITTED, SACK, MD5 = 19, AUTHENTICATION = 29, MULTIPATH = 30 };

enum direction { FROM_POD, TO_POD };

/* Return how far a sequence number is ahead of another. */
static __always_inline __s32 ahead(__u32 sequence, __u32 other)
{
	return sequence - other;
}

/* Fill in the segment's key, TCP header and offsets. Return false for any other packet. */
static __always_inline bool parse(struct __sk_buff *skb, __u32 network_offset, struct segment *segment,
				  enum direction direction)
{
	struct connection_key *key = &segment->key;
	__be32 *source = direction == FROM_POD ? key->pod_address : key->peer_address;
	__be32 *destination = direction == FROM_POD ? key->peer_address : key->pod_address;
	__u32 offset = 0;
	__u8 protocol = parse_ip(skb, network_offset, &segment->ip, source, destination, &offset);

	if (protocol != IPPROTO_TCP || bpf_skb_load_bytes(skb, offset, &segment->tcp, sizeof(segment->tcp)))
		return false;
	key->pod_port = direction == FROM_POD ? segment->tcp.source : segment->tcp.dest;
	key->peer_port = direction == FROM_POD ? segment->tcp.dest : segment->tcp.source;
	segment->tcp_offset = offset;
	segment->payload_offset = offset + segment->tcp.doff * 4;
	segment->payload_bytes = max((__s64)skb->len - segment->payload_offset, 0);
	return true;
}

/* Return the sequence number that follows the segment. */
static __always_inline __u32 end_of(const struct segment *segment)
{
	return bpf_ntohl(segment->tcp.seq) + segment->payload_bytes + segment->tcp.syn;
}

/* Fill in the segment's timestamps, and return whether it has any. */
static __always_inline bool read_timestamps(struct __sk_buff *skb, struct segment *segment)
{
	__u32 offset = segment->tcp_offset + sizeof(struct tcphdr);

	return offset + sizeof(segment->timestamps) <= segment->payload_offset &&
	       !bpf_skb_load_bytes(skb, offset, &segment->timestamps, sizeof(segment->timestamps)) &&
	       segment->timestamps.header == bpf_htonl(TIMESTAMPS_HEADER);
}

/* Return the end of the latest data that the segment acknowledges. */
static __always_inline __u32 acknowledged_end(struct __sk_buff *skb, struct segment *segment)
{
	struct sack *sack = &segment->sack;
	__u32 offset = segment->tcp_offset + sizeof(struct tcphdr);
	__u32 ack = bpf_ntohl(segment->tcp.ack_seq);

	if (read_timestamps(skb, segment))
		offset += sizeof(segment->timestamps);
	if (offset + sizeof(*sack) > segment->payload_offset || bpf_skb_load_bytes(skb, offset, sack, sizeof(*sack)))
		return ack;
	return sack->kind == SACK ? ack + max(ahead(bpf_ntohl(sack->end), ack), 0) : ack;
}

/* Read the option at `offset`, and move past it. One that cannot be read leaves `offset` as it is. */
static __always_inline void read_option(struct __sk_buff *skb, struct options *options, __u32 end)
{
	__u32 offset = ONCE(options->offset);

	if (offset >= end || bpf_skb_load_bytes(skb, offset, &options->kind, 1))
		return;
	if (options->kind <= NO_OPERATION) {
		options->offset = options->kind == END ? end : offset + 1;
		return;
	}
	if (bpf_skb_load_bytes(skb, offset + 1, &options->length, 1) || options->length < 2)
		return;
	if (options->kind == SEGMENT_SIZE && options->length == 4) {
		bpf_skb_load_bytes(skb, offset + 2, options->value, 2);
		options->segment_bytes = options->value[0] << 8 | options->value[1];
	} else if (options->kind == SCALE && options->length == 3) {
		bpf_skb_load_bytes(skb, offset + 2, &options->scale, 1);
		options->has_scale = true;
	} else if (options->kind == SACK_PERMITTED) {
		options->has_sack = true;
	} else if (options->kind == MD5 || options->kind == AUTHENTICATION || options->kind == MULTIPATH) {
		options->forbids_rewriting = true;
	}
	options->offset = offset + options->length;
}

/* Read all options. A signature covers the window, and MPTCP's subflows share one. So those forbid rewriting it, as does
 * any option that cannot be read.
 */
static __always_inline void read_options(struct __sk_buff *skb, struct segment *segment)
{
	struct options *options = &segment->options;

	*options = (struct options){ .offset = segment->tcp_offset + sizeof(struct tcphdr),
				     .segment_bytes = DEFAULT_SEGMENT_BYTES };
#pragma unroll
	for (int i = 0; i < MAX_OPTIONS; i++)
		read_option(skb, options, ONCE(segment->payload_offset));
	if (options->offset != segment->payload_offset || options->scale > MAX_SCALE)
		options->forbids_rewriting = true;
}
