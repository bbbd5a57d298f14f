/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Find the host's own connections among the packets on an uplink, and give the fast ones to a receiver.
 *
 * Only an outgoing packet shows its socket. So such a packet adds a connection to nq_host_starts, and an incoming packet
 * that finds no entry there is not the host's. That table holds what the handshake has said, and how fast data arrives.
 * It forgets the connections that have been idle longest, so no number of short or idle ones can fill it.
 *
 * Once a connection has been fast, its start is copied to nq_connections. From then on it is treated like a pod's.
 *
 * Example: containerd connects to a registry. Its SYN adds an entry, and the SYN-ACK completes it. The first 32 kB pass
 * with the socket's own windows. The next ACK comes from containerd's cgroup and goes to port 443, for which the agent has
 * named the receiver `host:downloads`. An SSH session beside it never gets that far.
 */
#pragma once

#include "handshake.h"
#include "ports.h"

#define UPLINKS 256
#define HOST_STARTS 16384
#define OWNERS (3 * PODS)
#define FOREIGN_HASHES 256
#define MAX_CGROUP_DEPTH 10

/* A connection is slow up to this rate plus a second's burst. netqos.model.host_ingress has the same numbers. */
#define THIN_BYTES_PER_SECOND 32000
#define THIN_BURST SECOND

/* The receiver of the connections that are left alone. It is no ifindex either. */
#define NO_RECEIVER 0

/* The cgroup 0 stands for all cgroups without an entry. */
struct owner_key {
	__u64 cgroup, port_kind;
};

struct host_start {
	__u64 thin_until; /* when the bytes so far would have arrived at the thin rate */
	__u32 has_been_fast;
	__u32 receiver;
	/* A `struct connection`, whose lock an LRU map does not accept. */
	__u64 connection[sizeof(struct connection) / 8];
};

/* Kept off the stack for the same reason as `struct segment`. */
struct host_buffers {
	union {
		struct iphdr ipv4;
		struct ipv6hdr ipv6;
		__u8 bytes[sizeof(struct ipv6hdr) + sizeof(struct tcphdr)];
	} glimpse;
	struct connection_key key;
	struct bpf_sock_tuple tuple;
	struct owner_key owner;
	struct host_start empty_start;
	__u32 foreign_hashes[FOREIGN_HASHES]; /* of sockets that is_from_host() has not found */
};

/* A `struct connection_key` without its device, because a reply may come through another uplink. */
typedef __u32 host_key[sizeof(struct connection_key) / 4 - 1];

MAP(nq_host_buffers, BPF_MAP_TYPE_PERCPU_ARRAY, __u32, struct host_buffers, 1);
MAP(nq_link_headers, BPF_MAP_TYPE_HASH, __u32, __u32, UPLINKS); /* the bytes before the IP header, by ifindex */
MAP(nq_owners, BPF_MAP_TYPE_HASH, struct owner_key, __u32, OWNERS); /* the receivers */
MAP(nq_host_starts, BPF_MAP_TYPE_LRU_HASH, host_key, struct host_start, HOST_STARTS);

static __always_inline struct connection *connection_in(struct host_start *start)
{
	return (struct connection *)start->connection;
}

static __always_inline struct host_start *find_start(struct segment *segment)
{
	return bpf_map_lookup_elem(&nq_host_starts, segment->key.pod_address);
}

/* Return what an incoming packet took on the wire. Each segment of a merged packet had the same headers. */
static __always_inline __u32 bytes_on_wire(const struct __sk_buff *skb, const struct segment *segment)
{
	__u32 segment_bytes = skb->gso_size;

	if (!segment_bytes || !segment->payload_bytes)
		return skb->len;
	return skb->len + (segment->payload_bytes - 1) / segment_bytes * segment->payload_offset;
}

/* Check whether an outgoing packet comes from a socket in the node's network namespace.
 *
 * The packet of a pod on macvlan or ipvlan looks like the host's, and may even be masqueraded. But its socket cannot be
 * found here. The search uses the socket's own addresses, because NAT may have changed the packet's.
 */
static __always_inline bool is_from_host(struct __sk_buff *skb, const struct tcphdr *tcp, struct host_buffers *buffers)
{
	struct bpf_sock_tuple *tuple = &buffers->tuple;
	struct bpf_sock *sender = skb->sk, *found;
	bool is_connected = false;

	/* The last ACKs of a connection must not add its entry again. */
	if (!sender || (!tcp->syn && sender->state != BPF_TCP_ESTABLISHED))
		return false;
	if (skb->protocol == bpf_htons(ETH_P_IP)) {
		tuple->ipv4.saddr = ONCE(sender->dst_ip4);
		tuple->ipv4.daddr = ONCE(sender->src_ip4);
		tuple->ipv4.sport = ONCE(sender->dst_port);
		tuple->ipv4.dport = bpf_htons(ONCE(sender->src_port));
		found = bpf_skc_lookup_tcp(skb, tuple, sizeof(tuple->ipv4), BPF_F_CURRENT_NETNS, 0);
		barrier(); /* clang would merge the branches, and add an offset to the socket, which the verifier refuses */
	} else {
#pragma unroll
		for (int i = 0; i < 4; i++) {
			tuple->ipv6.saddr[i] = ONCE(sender->dst_ip6[i]);
			tuple->ipv6.daddr[i] = ONCE(sender->src_ip6[i]);
		}
		tuple->ipv6.sport = ONCE(sender->dst_port);
		tuple->ipv6.dport = bpf_htons(ONCE(sender->src_port));
		found = bpf_skc_lookup_tcp(skb, tuple, sizeof(tuple->ipv6), BPF_F_CURRENT_NETNS, 0);
	}
	if (found) {
		is_connected = found->state != BPF_TCP_LISTEN;
		bpf_sk_release(found);
	}
	if (!is_connected)
		buffers->foreign_hashes[skb->hash % FOREIGN_HASHES] = skb->hash;
	return is_connected;
}

/* Check whether this CPU has lately searched for the packet's socket in vain. Each socket has a random hash. */
static __always_inline bool has_foreign_socket(const struct __sk_buff *skb, const struct host_buffers *buffers)
{
	__u32 hash = skb->hash;

	return hash && buffers->foreign_hashes[hash % FOREIGN_HASHES] == hash;
}

/* A connection gets its entry with a SYN, a SYN-ACK or a bare ACK. Every download sends the latter, and few others do. */
static __always_inline bool may_add_start(const struct tcphdr *tcp, __u32 payload_bytes)
{
	return tcp->syn || !(tcp->rst || tcp->fin || payload_bytes);
}

/* Go on with is_foreign() for a packet whose addresses are in the key. `tcp_bytes` includes the TCP header. */
static __always_inline bool is_foreign_tcp(struct __sk_buff *skb, struct host_buffers *buffers, __u32 tcp_offset,
					   __u32 tcp_bytes, enum direction direction)
{
	const struct tcphdr *tcp = (void *)&buffers->glimpse.bytes[tcp_offset];

	buffers->key.pod_port = direction == FROM_POD ? tcp->source : tcp->dest;
	buffers->key.peer_port = direction == FROM_POD ? tcp->dest : tcp->source;
	if (bpf_map_lookup_elem(&nq_host_starts, buffers->key.pod_address))
		return false;
	return direction == TO_POD || !may_add_start(tcp, tcp_bytes - tcp->doff * 4) || !is_from_host(skb, tcp, buffers);
}

/* Check whether a packet is surely of no interest. Every pod's packet gets here, so this calls half as many helpers as
 * parse_on_uplink() would, and leaves the unusual packets to that function.
 */
static __always_inline bool is_foreign(struct __sk_buff *skb, enum direction direction)
{
	struct host_buffers *buffers = only_entry(&nq_host_buffers);
	__be32 *source, *destination;
	struct ipv6hdr *ipv6;
	struct iphdr *ipv4;

	if (!buffers || (direction == FROM_POD && has_foreign_socket(skb, buffers)))
		return true;
	ipv4 = &buffers->glimpse.ipv4;
	ipv6 = &buffers->glimpse.ipv6;
	buffers->key = (struct connection_key){};
	source = direction == FROM_POD ? buffers->key.pod_address : buffers->key.peer_address;
	destination = direction == FROM_POD ? buffers->key.peer_address : buffers->key.pod_address;
	if (skb->protocol == bpf_htons(ETH_P_IP)) {
		if (bpf_skb_load_bytes_relative(skb, 0, ipv4, sizeof(*ipv4) + sizeof(struct tcphdr), BPF_HDR_START_NET))
			return false;
		if (ipv4->protocol != IPPROTO_TCP || ipv4->ihl != sizeof(*ipv4) / 4)
			return ipv4->protocol != IPPROTO_TCP;
		source[3] = ipv4->saddr;
		destination[3] = ipv4->daddr;
		return is_foreign_tcp(skb, buffers, sizeof(*ipv4), bpf_ntohs(ipv4->tot_len) - sizeof(*ipv4), direction);
	}
	if (skb->protocol != bpf_htons(ETH_P_IPV6))
		return true;
	if (bpf_skb_load_bytes_relative(skb, 0, ipv6, sizeof(buffers->glimpse), BPF_HDR_START_NET))
		return false;
	if (ipv6->nexthdr != IPPROTO_TCP)
		return ipv6->nexthdr != IPPROTO_HOPOPTS;
	__builtin_memcpy(source, &ipv6->saddr, sizeof(ipv6->saddr));
	__builtin_memcpy(destination, &ipv6->daddr, sizeof(ipv6->daddr));
	return is_foreign_tcp(skb, buffers, sizeof(*ipv6), bpf_ntohs(ipv6->payload_len), direction);
}

/* Read a TCP packet on an uplink into this CPU's buffer. Return false for any other packet. */
static __always_inline bool parse_on_uplink(struct __sk_buff *skb, struct segment *segment, enum direction direction)
{
	const __u32 *header_bytes;

	segment->key = (struct connection_key){ .device = NO_RECEIVER };
	segment->entry_device = skb->ifindex;
	header_bytes = bpf_map_lookup_elem(&nq_link_headers, &segment->entry_device);
	return header_bytes && parse(skb, *header_bytes, segment, direction);
}

/* Add an entry if the packet is the host's. The peer's SYN is not needed: a SYN-ACK has only what both ends support. */
static __always_inline void add_start(struct __sk_buff *skb, struct segment *segment)
{
	struct host_buffers *buffers = only_entry(&nq_host_buffers);
	struct host_start *start;

	if (!buffers || !is_from_host(skb, &segment->tcp, buffers))
		return;
	bpf_map_update_elem(&nq_host_starts, segment->key.pod_address, &buffers->empty_start, BPF_ANY);
	start = find_start(segment);
	if (!start || !segment->tcp.syn)
		return;
	segment->now = bpf_ktime_get_ns() / 1000;
	read_options(skb, segment);
	begin_handshake(segment, connection_in(start));
}

/* Count an incoming packet against the thin rate. */
static __always_inline void meter(const struct segment *segment, struct host_start *start)
{
	start->thin_until = max(start->thin_until, segment->now) + segment->payload_bytes * SECOND / THIN_BYTES_PER_SECOND;
	if (start->thin_until > segment->now + THIN_BURST)
		start->has_been_fast = true;
}

/* Return the receiver that the agent has named for the deepest known cgroup around an outgoing packet's socket. */
static __always_inline __u32 choose_receiver(struct __sk_buff *skb, struct segment *segment)
{
	struct host_buffers *buffers = only_entry(&nq_host_buffers);
	const __u32 *receiver;
	struct owner_key *owner;

	if (!buffers)
		return NO_RECEIVER;
	owner = &buffers->owner;
	owner->port_kind = port_kind_of(&segment->key);
#pragma unroll
	for (int depth = MAX_CGROUP_DEPTH; depth > 0; depth--) {
		owner->cgroup = bpf_skb_ancestor_cgroup_id(skb, depth);
		if (!owner->cgroup)
			continue;
		receiver = bpf_map_lookup_elem(&nq_owners, owner);
		if (receiver)
			return *receiver;
	}
	owner->cgroup = 0;
	receiver = bpf_map_lookup_elem(&nq_owners, owner);
	return receiver ? *receiver : NO_RECEIVER;
}

/* Delete the entry that the segment's connection has with this receiver, if any. */
static __always_inline void leave_receiver(struct segment *segment, __u32 receiver)
{
	const struct connection *connection;
	struct pod *pod;

	segment->key.device = receiver;
	connection = bpf_map_lookup_elem(&nq_connections, &segment->key);
	if (!connection)
		return;
	pod = bpf_map_lookup_elem(&nq_pods, &segment->key.device);
	if (pod)
		forget(segment, pod, connection);
}

static __always_inline void delete_start(struct segment *segment, const struct host_start *start)
{
	if (start->receiver != NO_RECEIVER)
		leave_receiver(segment, start->receiver);
	segment->key.device = NO_RECEIVER;
	bpf_map_delete_elem(&nq_host_starts, segment->key.pod_address);
}

/* Give the connection an entry with the segment's receiver, unless it has one. Its right edge is that of this ACK, as
 * after an adoption. Without a handshake, the connection's next data adds the entry instead.
 */
static __always_inline void copy_start(struct segment *segment, struct host_start *start)
{
	struct connection *connection = connection_in(start);
	struct pod *pod;

	if (connection->stage != ESTABLISHED || bpf_map_lookup_elem(&nq_connections, &segment->key))
		return;
	pod = bpf_map_lookup_elem(&nq_pods, &segment->key.device);
	if (!pod || !has_free_entries(segment, pod))
		return;
	connection->ack = bpf_ntohl(segment->tcp.ack_seq);
	connection->peers_ack = bpf_ntohl(segment->tcp.seq);
	connection->edge = connection->ack + (bpf_ntohs(segment->tcp.window) << connection->scale);
	if (!bpf_map_update_elem(&nq_connections, &segment->key, connection, BPF_NOEXIST))
		__sync_fetch_and_add(&pod->entries, 1);
}

/* Follow an outgoing TCP packet that was not forwarded. If its connection has a receiver, put that into the segment's key
 * and return true.
 */
static __always_inline bool follow_hosts_packet(struct __sk_buff *skb, struct segment *segment)
{
	struct host_start *start = find_start(segment);
	const struct tcphdr *tcp = &segment->tcp;
	__u32 receiver;

	if (!start || tcp->syn || tcp->rst) {
		if (start)
			delete_start(segment, start);
		if (may_add_start(tcp, segment->payload_bytes))
			add_start(skb, segment);
		return false;
	}
	/* With Fast Open, the host offers a scaled window before the handshake has ended. */
	if (connection_in(start)->stage == POD_OPENED)
		connection_in(start)->stage = MISSED_START;
	if (!start->has_been_fast || !tcp->ack)
		return false;

	receiver = choose_receiver(skb, segment);
	if (receiver != start->receiver) {
		leave_receiver(segment, start->receiver);
		leave_receiver(segment, receiver); /* that entry has outlasted an earlier start */
	}
	segment->key.device = receiver;
	segment->now = bpf_ktime_get_ns() / 1000;
	copy_start(segment, start);
	start->receiver = receiver;
	return receiver != NO_RECEIVER;
}
