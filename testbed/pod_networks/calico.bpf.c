// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* A stand-in for the forwarding of Calico's eBPF mode (forward_or_drop() in Felix's bpf-gpl), for IPv4 without NAT. */

#include <stdbool.h>
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/pkt_cls.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define AF_INET 2
#define SYN 0x02

struct packet {
	struct iphdr ip;
	__be16 source_port;
	__be16 destination_port;
	__u8 unused[9];
	__u8 tcp_flags;
};

/* Stands for conntrack: the device of each pod's address and port that has sent a packet. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__type(key, __u64);
	__type(value, __u32);
	__uint(max_entries, 1024);
} connections SEC(".maps");

static __always_inline bool read_packet(struct __sk_buff *skb, struct packet *packet)
{
	return skb->protocol == bpf_htons(ETH_P_IP) && !bpf_skb_load_bytes(skb, ETH_HLEN, packet, sizeof(*packet));
}

/* Redirect past the host's stack. Only packets for the host, or without a route, go on. */
static __always_inline int forward(struct __sk_buff *skb, const struct iphdr *ip)
{
	struct bpf_fib_lookup route = { .family = AF_INET, .ifindex = skb->ifindex, .ipv4_src = ip->saddr, .ipv4_dst = ip->daddr };
	long result = bpf_fib_lookup(skb, &route, sizeof(route), 0);
	struct bpf_redir_neigh next_hop = { .nh_family = AF_INET, .ipv4_nh = route.ipv4_dst };

	if (result != BPF_FIB_LKUP_RET_SUCCESS && result != BPF_FIB_LKUP_RET_NO_NEIGH)
		return TC_ACT_UNSPEC;
	return bpf_redirect_neigh(route.ifindex, &next_hop, sizeof(next_hop), 0);
}

SEC("tc") int cali_from_wep(struct __sk_buff *skb)
{
	__u32 device = skb->ifindex;
	struct packet packet;
	__u64 key;

	if (!read_packet(skb, &packet))
		return TC_ACT_UNSPEC;
	key = (__u64)packet.ip.saddr << 16 | packet.source_port;
	bpf_map_update_elem(&connections, &key, &device, BPF_NOEXIST);
	return forward(skb, &packet.ip);
}

/* With bpfRedirectToPeer, the default, an established connection also skips the pod's host-side device. */
SEC("tc") int cali_from_hep(struct __sk_buff *skb)
{
	struct packet packet;
	__u32 *device;
	__u64 key;

	if (!read_packet(skb, &packet))
		return TC_ACT_UNSPEC;
	key = (__u64)packet.ip.daddr << 16 | packet.destination_port;
	device = bpf_map_lookup_elem(&connections, &key);
	if (device && !(packet.ip.protocol == IPPROTO_TCP && packet.tcp_flags & SYN))
		return bpf_redirect_peer(*device, 0);
	return forward(skb, &packet.ip);
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
