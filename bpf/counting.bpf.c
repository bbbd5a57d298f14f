// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* Count the traffic on a pod's host-side device by its other end. No packet is changed.
 *
 * A packet to the pod has the origin of the device through which it entered the node. A packet from the pod has the
 * origin of the last packet to the pod in the same flow. Both hooks see a flow as the pod does, so NAT, Services and
 * tunnels make no difference.
 *
 * These programs also run beside the tc backend. So they share no map with the ebpf backend, and need no
 * CAP_PERFMON. agent/netqos/host/evidence/counting.py mirrors the maps.
 */

#include <linux/pkt_cls.h>

#include "pod_device.h"

#define AF_PACKET 17

enum direction { TX, RX };

struct flow {
	__u32 device;
	__be32 source[4], destination[4]; /* as the pod sends */
	__be16 ports[2];
};

struct counts {
	struct {
		__u64 bytes, packets;
	} of[2][IFB]; /* by direction and origin */
};

/* These cannot be on the stack (pod_device.h). */
struct scratch {
	struct flow flow, reply;
	struct ip_buffers ip;
	__u32 device, origin;
	__u8 mac;
};

#define MAP(name, kind, key_type, value_type, entries, flags) \
	struct {                                              \
		__uint(type, kind);                           \
		__uint(key_size, sizeof(key_type));           \
		__uint(value_size, sizeof(value_type));       \
		__uint(max_entries, entries);                 \
		__uint(map_flags, flags);                     \
	} name SEC(".maps")

MAP(nq_scratch, BPF_MAP_TYPE_PERCPU_ARRAY, __u32, struct scratch, 1, 0);
MAP(nq_origins, BPF_MAP_TYPE_HASH, __u32, __u32, DEVICES, BPF_F_NO_PREALLOC);
MAP(nq_counts, BPF_MAP_TYPE_PERCPU_HASH, __u32, struct counts, DEVICES, BPF_F_NO_PREALLOC);
MAP(nq_flow_origins, BPF_MAP_TYPE_LRU_HASH, struct flow, __u32, 16384, 0);

/* Read the addresses and ports of a unicast TCP or UDP packet. A bridge floods multicast to pods that it is not for. */
static __always_inline bool parse(struct __sk_buff *skb, struct scratch *scratch)
{
	struct flow *flow = &scratch->flow;
	__u32 offset = 0;
	__u8 protocol;

	if (bpf_skb_load_bytes(skb, 0, &scratch->mac, 1) || scratch->mac & 1)
		return false;
	protocol = parse_ip(skb, ETH_HLEN, &scratch->ip, flow->source, flow->destination, &offset);
	if (protocol != IPPROTO_TCP && protocol != IPPROTO_UDP)
		return false;
	return !bpf_skb_load_bytes(skb, offset, flow->ports, sizeof(flow->ports));
}

static __always_inline __u32 origin_in(void *map, const void *key)
{
	const __u32 *origin = bpf_map_lookup_elem(map, key);

	return origin ? *origin : UNKNOWN;
}

static __always_inline void remember(const struct flow *flow, const __u32 *origin)
{
	if (origin_in(&nq_flow_origins, flow) != *origin)
		bpf_map_update_elem(&nq_flow_origins, flow, origin, BPF_ANY);
}

static __always_inline int count(struct __sk_buff *skb, struct scratch *scratch, enum direction direction, __u32 origin)
{
	struct counts *counts = bpf_map_lookup_elem(&nq_counts, &scratch->device);

	/* Without CAP_PERFMON, the verifier also restricts variable offsets into a map's value. */
#pragma unroll
	for (__u32 each = UNKNOWN; counts && each < IFB; each++) {
		counts->of[direction][each].bytes += each == origin ? skb->len : 0;
		counts->of[direction][each].packets += each == origin;
	}
	return TC_ACT_UNSPEC;
}

/* Return this CPU's buffers, cleared for a packet that entered the node through `entry`. */
static __always_inline struct scratch *begin(struct __sk_buff *skb, __u32 entry)
{
	__u32 zero = 0;
	struct scratch *scratch = bpf_map_lookup_elem(&nq_scratch, &zero);

	if (scratch) {
		__builtin_memset(&scratch->flow, 0, sizeof(scratch->flow));
		scratch->flow.device = entry;
		scratch->device = skb->ifindex;
	}
	return scratch;
}

/* Egress of a pod's host-side device. */
SEC("tc") int netqos_count_rx(struct __sk_buff *skb)
{
	struct scratch *scratch = begin(skb, skb->ingress_ifindex);
	struct bpf_sock *sender = skb->sk;

	if (!scratch)
		return TC_ACT_UNSPEC;

	struct flow *flow = &scratch->flow, *reply = &scratch->reply;

	scratch->origin = origin_in(&nq_origins, &flow->device);
	if (scratch->origin == IFB) /* the packet passes this hook for the second time */
		return TC_ACT_UNSPEC;
	/* A switch in user space hands over frames through a packet socket, and hides where they came from. */
	if (sender && sender->family == AF_PACKET && !flow->device)
		scratch->origin = UPLINK;
	if (!parse(skb, scratch))
		return count(skb, scratch, RX, UNKNOWN);
	if (scratch->origin == POD) /* the sender may never get a reply */
		remember(flow, &scratch->origin);
	reply->device = scratch->device;
	__builtin_memcpy(reply->source, flow->destination, sizeof(reply->source));
	__builtin_memcpy(reply->destination, flow->source, sizeof(reply->destination));
	reply->ports[0] = flow->ports[1];
	reply->ports[1] = flow->ports[0];
	remember(reply, &scratch->origin);
	return count(skb, scratch, RX, scratch->origin);
}

/* Ingress of a pod's host-side device. */
SEC("tc") int netqos_count_tx(struct __sk_buff *skb)
{
	struct scratch *scratch = begin(skb, skb->ifindex);

	if (!scratch)
		return TC_ACT_UNSPEC;
	return count(skb, scratch, TX, parse(skb, scratch) ? origin_in(&nq_flow_origins, &scratch->flow) : UNKNOWN);
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
