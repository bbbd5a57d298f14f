/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Find the slot of a packet for one of the host's sockets. tc ingress cannot see the socket's cgroup, so a connection's
 * slot is learned when it sends. A connection that is not in the table is never touched.
 */
#pragma once

#include "classify.h"
#include "slow_flows.h"

/* conntrack keeps a closed connection for this long. After that, NAT may give its ports to a pod. */
#define FLOW_TIMEOUT (10 * SECOND)

/* A connection of the host is a download from when it is not slow, until it has been for this long. */
#define DOWNLOAD_TIME SECOND

/* The least that the first fragment of a datagram carries, on a path with IPv4's minimum datagram size of 576. */
#define MIN_FRAGMENT_BYTES 512

static __always_inline bool is_shaped_by_flow(__u32 number)
{
	const struct slot *slot = element(&nq_slots, index_of(number, RX));

	return slot && slot->by_flow;
}

/* netqos.model.host_ingress has the same ports. */
static __always_inline bool is_pull(const struct headers *headers, __be16 remote_port)
{
	return headers->protocol == IPPROTO_TCP &&
	       (remote_port == bpf_htons(80) || remote_port == bpf_htons(443) || remote_port == bpf_htons(5000));
}

static __always_inline bool tracks_any_flows(const struct uplink *uplink)
{
	return uplink->has_flows || uplink->has_pulls;
}

/* Check whether a packet's connection can be in the table. */
static __always_inline bool is_tracked(const struct uplink *uplink, const struct headers *headers, __be16 remote_port)
{
	return uplink->has_flows ? has_ports(headers) : is_pull(headers, remote_port);
}

/* Record the slot of an outgoing packet's connection, and return whether the connection is a download. */
static __noinline bool learn(const struct uplink *uplink, const struct headers *headers, __u32 slot)
{
	struct flow_key key = { headers->source, headers->destination, headers->source_port, headers->destination_port,
				headers->protocol };
	struct flow *flow = bpf_map_lookup_elem(&nq_flows, &key);
	__s64 now;

	/* Only TCP can be a download: the host's UDP includes the tunnels that carry pods' traffic. */
	if (slot == SLOT_HOST &&
	    (uplink->has_pulls ? is_pull(headers, headers->destination_port) : headers->protocol == IPPROTO_TCP))
		slot = SLOT_DOWNLOADS;
	if (!is_shaped_by_flow(slot)) {
		if (flow)
			bpf_map_delete_elem(&nq_flows, &key);
		return false;
	}
	now = bpf_ktime_get_ns();
	if (flow) {
		flow->slot = slot;
		flow->expires = now + FLOW_TIMEOUT;
		return slot == SLOT_DOWNLOADS && flow->download_until > now;
	}
	/* Every download sends bare ACKs, and the replies to a port scan or a SYN flood do not. A pod's packet can keep
	 * its socket through an eBPF CNI, but is shaped on the pod's device.
	 */
	if ((slot != SLOT_DOWNLOADS || headers->is_ack) && !find_slot(&nq_addresses, &headers->source)) {
		struct flow fresh = { .expires = now + FLOW_TIMEOUT, .slot = slot };

		bpf_map_update_elem(&nq_flows, &key, &fresh, BPF_NOEXIST);
	}
	return false;
}

/* Learn the connection of a local socket's packet, also inside an overlay, and return the packet's slot.
 *
 * A bare ACK must be held for its connection's ingress. So inside an overlay its headers replace `headers`, and that of
 * a download gets SLOT_DOWNLOADS, which stands for SLOT_HOST on egress.
 */
static __always_inline __u32 learn_flow(struct __sk_buff *skb, const struct uplink *uplink, struct headers *headers,
					__u32 slot)
{
	bool is_download = is_tracked(uplink, headers, headers->destination_port) && learn(uplink, headers, slot);
	struct headers inner = *headers;

	if (parse_inner(skb, &inner) && is_tracked(uplink, &inner, inner.destination_port)) {
		is_download = learn(uplink, &inner, slot);
		if (inner.is_ack)
			*headers = inner;
	}
	return is_download && headers->is_ack ? SLOT_DOWNLOADS : slot;
}

/* Return the slot of an incoming packet's connection, or SLOT_NONE if the packet must pass untouched. */
static __noinline __u32 recall(const struct headers *headers, __u32 bytes)
{
	struct flow_key key = { headers->destination, headers->source, headers->destination_port, headers->source_port,
				headers->protocol };
	struct flow *flow = bpf_map_lookup_elem(&nq_flows, &key);
	__u32 slot;
	__s64 now;

	if (!flow)
		return SLOT_NONE;
	slot = flow->slot % SLOTS;
	now = bpf_ktime_get_ns();
	if (flow->expires < now || !is_shaped_by_flow(slot))
		return SLOT_NONE;
	if (headers->protocol == IPPROTO_UDP) /* a receiver may never send again */
		flow->expires = now + FLOW_TIMEOUT;
	if (slot != SLOT_DOWNLOADS)
		return slot;
	if (headers->is_ack) /* of an upload */
		return SLOT_NONE;
	if (flow->slow > now + SLOW_FLOW_BURST)
		flow->download_until = now + DOWNLOAD_TIME;
	else
		flow->slow = max(flow->slow, now) + (__s64)bytes * SLOW_FLOW_NS_PER_BYTE;
	return flow->download_until > now ? SLOT_DOWNLOADS : SLOT_NONE;
}

/* Like recall(), but also inside an overlay, whose inner headers then replace `headers`. */
static __always_inline __u32 slot_by_flow(struct __sk_buff *skb, const struct uplink *uplink, struct headers *headers,
					  __u32 bytes)
{
	__u32 slot = is_tracked(uplink, headers, headers->source_port) ? recall(headers, bytes) : SLOT_NONE;

	if (!slot && parse_inner(skb, headers) && is_tracked(uplink, headers, headers->source_port))
		slot = recall(headers, bytes);
	return slot;
}

/* Return the bytes to charge for a packet of a flow. Only the first fragment of a UDP datagram has the ports, so it is
 * charged for all of them.
 */
static __always_inline __u32 flow_bytes(struct __sk_buff *skb, const struct headers *headers, __u32 bytes)
{
	__u32 start = headers->payload_offset - UDP_HEADER_BYTES, carried = skb->len - start;
	__be16 length;

	if (headers->protocol != IPPROTO_UDP || skb->gso_size || skb->len < start + MIN_FRAGMENT_BYTES ||
	    bpf_skb_load_bytes(skb, start + UDP_LENGTH_OFFSET, &length, sizeof(length)))
		return bytes;
	return max(bytes, (__u64)bytes * bpf_ntohs(length) / carried);
}
