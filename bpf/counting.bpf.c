// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* Count the traffic on a pod's host-side device by its other end. No packet is changed.
 *
 * A packet to the pod has the origin of the device through which it entered the node. A packet from the pod has the
 * origin of the last packet to the pod in the same flow. Both hooks see a flow as the pod does, so NAT, Services and
 * tunnels make no difference.
 *
 * These programs also run beside the tc backend. So they share no map with the ebpf backend, and zero every buffer,
 * as the verifier demands without CAP_PERFMON. agent/netqos/host/evidence/counting.py mirrors the maps.
 */

#include <stdbool.h>
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/pkt_cls.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define AF_PACKET 17
#define IPV4_FRAGMENT_OFFSET 0x1fff
#define DEVICES 8192

enum direction { TX, RX };
enum origin { UNKNOWN, UPLINK, OTHER_NIC, POD, IFB };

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

#define MAP(name, kind, key_type, value_type, entries, flags) \
	struct {                                              \
		__uint(type, kind);                           \
		__uint(key_size, sizeof(key_type));           \
		__uint(value_size, sizeof(value_type));       \
		__uint(max_entries, entries);                 \
		__uint(map_flags, flags);                     \
	} name SEC(".maps")

MAP(nq_origins, BPF_MAP_TYPE_HASH, __u32, __u32, DEVICES, BPF_F_NO_PREALLOC);
MAP(nq_counts, BPF_MAP_TYPE_PERCPU_HASH, __u32, struct counts, DEVICES, BPF_F_NO_PREALLOC);
MAP(nq_flow_origins, BPF_MAP_TYPE_LRU_HASH, struct flow, __u32, 16384, 0);

/* Read the addresses and ports of a unicast TCP or UDP packet. A bridge floods multicast to pods that it is not for. */
static __always_inline bool parse(struct __sk_buff *skb, struct flow *flow)
{
	__u32 offset = ETH_HLEN;
	__u8 protocol, mac = 0;

	if (bpf_skb_load_bytes(skb, 0, &mac, 1) || mac & 1)
		return false;
	if (skb->protocol == bpf_htons(ETH_P_IP)) {
		struct iphdr ip = {};

		if (bpf_skb_load_bytes(skb, offset, &ip, sizeof(ip)) || ip.frag_off & bpf_htons(IPV4_FRAGMENT_OFFSET))
			return false;
		flow->source[3] = ip.saddr;
		flow->destination[3] = ip.daddr;
		protocol = ip.protocol;
		offset += ip.ihl * 4;
	} else if (skb->protocol == bpf_htons(ETH_P_IPV6)) {
		struct ipv6hdr ip = {};

		if (bpf_skb_load_bytes(skb, offset, &ip, sizeof(ip)))
			return false;
		__builtin_memcpy(flow->source, &ip.saddr, sizeof(ip.saddr));
		__builtin_memcpy(flow->destination, &ip.daddr, sizeof(ip.daddr));
		protocol = ip.nexthdr;
		offset += sizeof(ip);
	} else {
		return false;
	}
	if (protocol != IPPROTO_TCP && protocol != IPPROTO_UDP)
		return false;
	return !bpf_skb_load_bytes(skb, offset, flow->ports, sizeof(flow->ports));
}

static __always_inline __u32 origin_in(void *map, const void *key)
{
	const __u32 *origin = bpf_map_lookup_elem(map, key);

	return origin ? *origin : UNKNOWN;
}

static __always_inline void remember(const struct flow *flow, __u32 origin)
{
	if (origin_in(&nq_flow_origins, flow) != origin)
		bpf_map_update_elem(&nq_flow_origins, flow, &origin, BPF_ANY);
}

static __always_inline int count(struct __sk_buff *skb, enum direction direction, __u32 origin)
{
	__u32 device = skb->ifindex;
	struct counts *counts = bpf_map_lookup_elem(&nq_counts, &device);

	if (counts) {
		counts->of[direction][origin % IFB].bytes += skb->len;
		counts->of[direction][origin % IFB].packets++;
	}
	return TC_ACT_UNSPEC;
}

/* Egress of a pod's host-side device. */
SEC("tc") int netqos_count_rx(struct __sk_buff *skb)
{
	struct flow flow = { .device = skb->ingress_ifindex }, reply = { .device = skb->ifindex };
	__u32 origin = origin_in(&nq_origins, &flow.device);
	struct bpf_sock *sender = skb->sk;

	if (origin == IFB) /* the packet passes this hook for the second time */
		return TC_ACT_UNSPEC;
	/* A switch in user space hands over frames through a packet socket, and hides where they came from. */
	if (sender && sender->family == AF_PACKET && !flow.device)
		origin = UPLINK;
	if (!parse(skb, &flow))
		return count(skb, RX, UNKNOWN);
	if (origin == POD) /* the sender may never get a reply */
		remember(&flow, POD);
	__builtin_memcpy(reply.source, flow.destination, sizeof(reply.source));
	__builtin_memcpy(reply.destination, flow.source, sizeof(reply.destination));
	reply.ports[0] = flow.ports[1];
	reply.ports[1] = flow.ports[0];
	remember(&reply, origin);
	return count(skb, RX, origin);
}

/* Ingress of a pod's host-side device. */
SEC("tc") int netqos_count_tx(struct __sk_buff *skb)
{
	struct flow flow = { .device = skb->ifindex };

	return count(skb, TX, parse(skb, &flow) ? origin_in(&nq_flow_origins, &flow) : UNKNOWN);
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
