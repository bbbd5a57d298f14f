// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* A stand-in for Cilium's data path. It leaves Services to kube-proxy, and treats a packet's metadata and route as
 * Cilium 1.17 does. Host routing is for IPv4 only. Each comment names the function of Cilium that the code stands for.
 */

#include <stdbool.h>
#include <stddef.h>
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/pkt_cls.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define SOURCE (ETH_HLEN + offsetof(struct iphdr, saddr))
#define DESTINATION (ETH_HLEN + offsetof(struct iphdr, daddr))
#define TRANSPORT (ETH_HLEN + sizeof(struct iphdr))
#define MARK_OVERLAY 0x400
#define MARK_ENCRYPT 0xe00
#define DENIED_PORT 666 /* by the only NetworkPolicy */

struct settings {
	__u32 uplink;
	__u32 overlay;   /* 0: native routing */
	__u32 wireguard; /* 0: no encryption */
	__u32 cilium_net; /* 0: no IPsec */
	__u32 has_host_routing; /* and with it, masquerading in BPF */
	__u32 has_endpoint_routes;
	__be32 node;
	__be32 remote_node;
	__be32 remote_pod;
	__be32 remote_pod6;
};

struct endpoint {
	__u32 ifindex;
	__u8 macs[2 * ETH_ALEN];
};

#define MAP(name, map_type, value_type, entries) \
	struct {                                 \
		__uint(type, map_type);          \
		__type(key, __u32);              \
		__type(value, value_type);       \
		__uint(max_entries, entries);    \
	} name SEC(".maps")

MAP(settings, BPF_MAP_TYPE_ARRAY, struct settings, 1);
MAP(endpoints, BPF_MAP_TYPE_HASH, struct endpoint, 1024); /* by address */
MAP(masqueraded, BPF_MAP_TYPE_HASH, __be32, 256);       /* the pod's address, by its port */

/* Read an IP header. An IPv6 destination is folded into 32 bits, which tell the rig's addresses apart. */
static __always_inline bool read_header(struct __sk_buff *skb, __u32 offset, struct iphdr *ip)
{
	__be32 words[4];

	if (skb->protocol == bpf_htons(ETH_P_IP))
		return !bpf_skb_load_bytes(skb, offset, ip, sizeof(*ip));
	offset += offsetof(struct ipv6hdr, daddr);
	if (skb->protocol != bpf_htons(ETH_P_IPV6) || bpf_skb_load_bytes(skb, offset, words, sizeof(words)))
		return false;
	*ip = (struct iphdr){ .daddr = words[0] >> 16 | (words[3] & 0xffff0000) };
	return true;
}

static __always_inline bool is_for_remote_pod(const struct settings *node, const struct iphdr *ip)
{
	return ip->daddr == node->remote_pod || ip->daddr == node->remote_pod6;
}

/* bpf_clear_meta(), with which every program starts. Return the settings, or NULL unless the packet is IP. */
static __always_inline const struct settings *enter(struct __sk_buff *skb, __u32 offset, struct iphdr *ip)
{
	__u32 zero = 0;

#pragma unroll
	for (int i = 0; i < 5; i++)
		((volatile __u32 *)skb->cb)[i] = 0;
	*(volatile __u32 *)&skb->tc_classid = 0;
	if (!read_header(skb, offset, ip))
		return NULL;
	return bpf_map_lookup_elem(&settings, &zero);
}

/* local_delivery() and redirect_ep(): only host routing skips the pod's host-side device. */
static __always_inline int deliver(struct __sk_buff *skb, const struct endpoint *pod, bool is_direct)
{
	bpf_skb_store_bytes(skb, 0, pod->macs, sizeof(pod->macs), 0);
	bpf_skb_change_type(skb, 0); /* PACKET_HOST */
	return is_direct ? bpf_redirect_peer(pod->ifindex, 0) : bpf_redirect(pod->ifindex, 0);
}

/* encap_and_redirect_with_nodeid() */
static __always_inline int encapsulate(struct __sk_buff *skb, const struct settings *node)
{
	struct bpf_tunnel_key key = { .tunnel_id = 1, .remote_ipv4 = bpf_ntohl(node->remote_node), .tunnel_ttl = 64 };

	bpf_skb_set_tunnel_key(skb, &key, offsetof(struct bpf_tunnel_key, local_ipv4), BPF_F_ZERO_CSUM_TX);
	return bpf_redirect(node->overlay, 0);
}

static __always_inline void rewrite(struct __sk_buff *skb, const struct iphdr *ip, __u32 offset, __be32 old, __be32 new)
{
	bool is_tcp = ip->protocol == IPPROTO_TCP;

	bpf_l4_csum_replace(skb, TRANSPORT + (is_tcp ? 16 : 6), old, new,
			    BPF_F_PSEUDO_HDR | (is_tcp ? 0 : BPF_F_MARK_MANGLED_0) | sizeof(new));
	bpf_l3_csum_replace(skb, ETH_HLEN + offsetof(struct iphdr, check), old, new, sizeof(new));
	bpf_skb_store_bytes(skb, offset, &new, sizeof(new), 0);
}

/* Return a port of a TCP or UDP packet, or 0. */
static __always_inline __u32 port_at(struct __sk_buff *skb, const struct iphdr *ip, __u32 offset)
{
	__be16 port = 0;

	if (ip->protocol == IPPROTO_TCP || ip->protocol == IPPROTO_UDP)
		bpf_skb_load_bytes(skb, TRANSPORT + offset, &port, sizeof(port));
	return port;
}

/* cil_from_container() */
SEC("tc") int from_container(struct __sk_buff *skb)
{
	struct iphdr ip;
	const struct settings *node = enter(skb, ETH_HLEN, &ip);
	const struct endpoint *pod;

	skb->queue_mapping = 0;
	if (!node)
		return TC_ACT_OK;
	pod = bpf_map_lookup_elem(&endpoints, &ip.daddr);
	if (pod)
		return deliver(skb, pod, node->has_host_routing);
	if (node->overlay && is_for_remote_pod(node, &ip))
		return encapsulate(skb, node);
	if (node->has_host_routing && ip.version == 4 && ip.daddr != node->node)
		return bpf_redirect_neigh(node->uplink, NULL, 0, 0);
	return TC_ACT_OK;
}

/* cil_to_container(), which enforces the ingress policy with endpoint routes */
SEC("tc") int to_container(struct __sk_buff *skb)
{
	struct iphdr ip;

	return enter(skb, ETH_HLEN, &ip) && port_at(skb, &ip, 2) == bpf_htons(DENIED_PORT) ? TC_ACT_SHOT : TC_ACT_OK;
}

/* cil_from_host(), on the egress of cilium_host */
SEC("tc") int from_host(struct __sk_buff *skb)
{
	struct iphdr ip;
	const struct settings *node = enter(skb, ETH_HLEN, &ip);
	const struct endpoint *pod;

	if (!node)
		return TC_ACT_OK;
	pod = bpf_map_lookup_elem(&endpoints, &ip.daddr);
	if (pod)
		return deliver(skb, pod, false);
	return node->overlay && is_for_remote_pod(node, &ip) ? encapsulate(skb, node) : TC_ACT_OK;
}

/* cil_to_netdev(), with handle_nat_fwd() and the redirects to encrypt; that for IPsec is as in Cilium 1.18 */
SEC("tc") int to_netdev(struct __sk_buff *skb)
{
	struct iphdr ip;
	const struct settings *node = enter(skb, ETH_HLEN, &ip);
	__u32 port;

	if (!node)
		return TC_ACT_OK;
	if (skb->mark == MARK_OVERLAY || is_for_remote_pod(node, &ip)) {
		if (!node->cilium_net)
			return node->wireguard ? bpf_redirect(node->wireguard, 0) : TC_ACT_OK;
		skb->mark = MARK_ENCRYPT;
		return bpf_redirect(node->cilium_net, BPF_F_INGRESS);
	}
	port = port_at(skb, &ip, 0);
	if (node->has_host_routing && port && bpf_map_lookup_elem(&endpoints, &ip.saddr)) {
		bpf_map_update_elem(&masqueraded, &port, &ip.saddr, BPF_ANY);
		rewrite(skb, &ip, SOURCE, ip.saddr, node->node);
	}
	return TC_ACT_OK;
}

/* cil_from_netdev(): without host routing, the stack routes the packet to cilium_host. */
SEC("tc") int from_netdev(struct __sk_buff *skb)
{
	struct iphdr ip;
	const struct settings *node = enter(skb, ETH_HLEN, &ip);
	const struct endpoint *pod;
	__be32 *original;
	__u32 port;

	if (!node || !node->has_host_routing)
		return TC_ACT_OK;
	port = port_at(skb, &ip, 2);
	original = bpf_map_lookup_elem(&masqueraded, &port);
	if (original && ip.daddr == node->node) {
		rewrite(skb, &ip, DESTINATION, ip.daddr, *original);
		ip.daddr = *original;
	}
	pod = bpf_map_lookup_elem(&endpoints, &ip.daddr);
	return pod ? deliver(skb, pod, true) : TC_ACT_OK;
}

/* cil_to_host(), on the ingress of cilium_net. Cilium addresses the frame to that device instead. */
SEC("tc") int to_host(struct __sk_buff *skb)
{
	struct iphdr ip;

	enter(skb, ETH_HLEN, &ip);
	bpf_skb_change_type(skb, 0);
	return TC_ACT_OK;
}

/* cil_to_overlay() */
SEC("tc") int to_overlay(struct __sk_buff *skb)
{
	struct iphdr ip;

	enter(skb, ETH_HLEN, &ip);
	skb->mark = MARK_OVERLAY;
	return TC_ACT_OK;
}

/* cil_from_overlay(): only with endpoint routes do packets for pods go through the stack. */
SEC("tc") int from_overlay(struct __sk_buff *skb)
{
	struct iphdr ip;
	const struct settings *node = enter(skb, ETH_HLEN, &ip);
	const struct endpoint *pod = node ? bpf_map_lookup_elem(&endpoints, &ip.daddr) : NULL;

	if (pod && !node->has_endpoint_routes)
		return deliver(skb, pod, node->has_host_routing);
	bpf_skb_change_type(skb, 0);
	return TC_ACT_OK;
}

/* cil_to_wireguard() and cil_from_wireguard(), as far as they pass the packet on. */
SEC("tc") int on_wireguard(struct __sk_buff *skb)
{
	struct iphdr ip;

	enter(skb, 0, &ip);
	return TC_ACT_OK;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
