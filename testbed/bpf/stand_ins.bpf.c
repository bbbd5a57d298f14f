// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* Minimal foreign programs; ../ebpf/cilium.bpf.c has a whole CNI. Each counts the IPv4 packets that it sees. */

#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/pkt_cls.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__type(key, __u32);
	__type(value, struct settings);
	__uint(max_entries, 1);
} cni SEC(".maps");

struct settings {
	__u32 uplink;
	__u32 veth;
	__u64 packets;
};

static __always_inline struct settings *count(struct __sk_buff *skb)
{
	__u32 zero = 0;
	struct settings *settings = bpf_map_lookup_elem(&cni, &zero);

	if (!settings || skb->protocol != bpf_htons(ETH_P_IP))
		return NULL;
	__sync_fetch_and_add(&settings->packets, 1);
	return settings;
}

SEC("tc") int cni_accept(struct __sk_buff *skb)
{
	count(skb);
	return TC_ACT_OK;
}

SEC("tc") int cni_neigh(struct __sk_buff *skb)
{
	struct settings *settings = count(skb);

	return settings ? bpf_redirect_neigh(settings->uplink, NULL, 0, 0) : TC_ACT_OK;
}

SEC("tc") int cni_peer(struct __sk_buff *skb)
{
	struct settings *settings = count(skb);

	if (!settings)
		return TC_ACT_OK;
	bpf_skb_change_type(skb, 0); /* PACKET_HOST */
	return bpf_redirect_peer(settings->veth, 0);
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
