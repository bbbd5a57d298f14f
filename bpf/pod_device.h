/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Read a packet on a pod's host-side device or an uplink, for counting.bpf.c and windows.bpf.c.
 *
 * Those objects load without CAP_PERFMON, and the verifier of Linux 6.1 then refuses a narrow write to a stack slot after
 * a wide one. So this parser, unlike that of headers.h, keeps its buffers in the caller's per-CPU map.
 */
#pragma once

#include <stdbool.h>
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define DEVICES 8192
#define IPV4_FRAGMENT_OFFSET 0x1fff

/* The kind of device through which a packet entered the node. */
enum origin { UNKNOWN, UPLINK, OTHER_NIC, POD, IFB };

struct ip_buffers {
	union {
		struct iphdr ipv4;
		struct ipv6hdr ipv6;
	};
	struct ipv6_opt_hdr hop_by_hop;
};

/* Copy the addresses, each into four zeroed words, and set `offset` to the transport header. Return the transport
 * protocol, or 0 for a packet without such a header.
 */
static __always_inline __u8 parse_ip(struct __sk_buff *skb, __u32 network_offset, struct ip_buffers *buffers,
				     __be32 *source, __be32 *destination, __u32 *offset)
{
	struct ipv6_opt_hdr *extension = &buffers->hop_by_hop;
	struct ipv6hdr *ipv6 = &buffers->ipv6;
	struct iphdr *ipv4 = &buffers->ipv4;

	if (skb->protocol == bpf_htons(ETH_P_IP)) {
		if (bpf_skb_load_bytes(skb, network_offset, ipv4, sizeof(*ipv4)))
			return 0;
		if (ipv4->frag_off & bpf_htons(IPV4_FRAGMENT_OFFSET))
			return 0;
		source[3] = ipv4->saddr;
		destination[3] = ipv4->daddr;
		*offset = network_offset + ipv4->ihl * 4;
		return ipv4->protocol;
	}
	if (skb->protocol != bpf_htons(ETH_P_IPV6) || bpf_skb_load_bytes(skb, network_offset, ipv6, sizeof(*ipv6)))
		return 0;
	__builtin_memcpy(source, &ipv6->saddr, sizeof(ipv6->saddr));
	__builtin_memcpy(destination, &ipv6->daddr, sizeof(ipv6->daddr));
	*offset = network_offset + sizeof(*ipv6);
	if (ipv6->nexthdr != IPPROTO_HOPOPTS)
		return ipv6->nexthdr;

	/* BIG TCP adds this header to only some of a connection's packets. */
	if (bpf_skb_load_bytes(skb, *offset, extension, sizeof(*extension)))
		return 0;
	*offset += (extension->hdrlen + 1) * 8;
	return extension->nexthdr;
}
