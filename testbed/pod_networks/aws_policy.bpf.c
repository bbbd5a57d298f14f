// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* A stand-in for the two programs of AWS's network policy agent (pkg/ebpf/c in aws/aws-network-policy-agent).
 *
 * Like them, each program accepts or drops every packet, and so always ends its hook. The policy denies one UDP port.
 */

#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/pkt_cls.h>
#include <linux/udp.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define DENIED_PORT 666

static __always_inline int verdict(struct __sk_buff *skb)
{
	struct {
		struct iphdr ip;
		struct udphdr udp;
	} headers;

	if (skb->protocol != bpf_htons(ETH_P_IP) || bpf_skb_load_bytes(skb, ETH_HLEN, &headers, sizeof(headers)))
		return TC_ACT_OK;
	if (headers.ip.protocol == IPPROTO_UDP && headers.udp.dest == bpf_htons(DENIED_PORT))
		return TC_ACT_SHOT;
	return TC_ACT_OK;
}

SEC("tc") int handle_ingress(struct __sk_buff *skb)
{
	return verdict(skb);
}

SEC("tc") int handle_egress(struct __sk_buff *skb)
{
	return verdict(skb);
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
