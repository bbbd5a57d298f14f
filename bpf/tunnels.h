/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Recognise a tunnel's packets on the uplink: by their inner headers, or by a note from the tunnel's device. */
#pragma once

#include "headers.h"

#define VXLAN_HAS_ID 0x08 /* RFC 7348 */
#define GENEVE_OPTION_WORDS 0x3f /* RFC 8926 */

/* Outer Ethernet, IPv4 and UDP headers, and WireGuard's own header and authentication tag. */
#define WIREGUARD_BYTES (ETH_HLEN + sizeof(struct iphdr) + UDP_HEADER_BYTES + 32)

/* A note is a pattern in the middle of skb->hash, the only field that WireGuard keeps (wg_reset_packet()). The high
 * bits still choose the NIC's queue, and the low bits fq's flow. No pod's limit or level depends on a note: without
 * it, a packet also counts as the host's.
 */
#define NOTE_MASK 0x0ffffc00

enum note {
	NOTE_SHAPED = 0x04e51400,    /* the packet was charged before its encryption */
	NOTE_COUNTED = 0x04e51c00,   /* its arrival was counted before its decryption */
	NOTE_FORWARDED = 0x04e51800, /* not the host's, although it may still have its sender's socket */
	NOTE_RULE = 0x0b700000,      /* with the slot of the rule that matched on the pod's device */
};

#define NOTE_SLOT_SHIFT 10

static __always_inline void set_note(struct __sk_buff *skb, enum note note)
{
	bpf_set_hash(skb, (bpf_get_hash_recalc(skb) & ~NOTE_MASK) | note);
}

static __always_inline bool has_note(const struct __sk_buff *skb, enum note note)
{
	return (skb->hash & NOTE_MASK) == note;
}

/* Check for IPsec, without parsing the packet. */
static __always_inline bool is_esp(struct __sk_buff *skb, __u32 network_offset)
{
	__u8 protocol = 0;

	if (skb->protocol == bpf_htons(ETH_P_IP))
		bpf_skb_load_bytes(skb, network_offset + __builtin_offsetof(struct iphdr, protocol), &protocol, 1);
	else if (skb->protocol == bpf_htons(ETH_P_IPV6))
		bpf_skb_load_bytes(skb, network_offset + __builtin_offsetof(struct ipv6hdr, nexthdr), &protocol, 1);
	return protocol == IPPROTO_ESP;
}

/* The start of a VXLAN or Geneve header. */
struct overlay {
	__u8 first; /* VXLAN: flags; Geneve: the version and the length of the options */
	__u8 second;
	__be16 protocol; /* Geneve only */
	__be32 id;
};

/* Return the offset of the IP header inside a VXLAN or Geneve datagram, or 0. CNIs choose the port freely. */
static __always_inline __u32 overlay_payload(struct __sk_buff *skb, __u32 offset, __be16 *ethertype)
{
	struct overlay overlay;

	if (bpf_skb_load_bytes(skb, offset, &overlay, sizeof(overlay)))
		return 0;
	if (overlay.protocol == bpf_htons(ETH_P_TEB))
		offset += (overlay.first & GENEVE_OPTION_WORDS) * 4;
	else if (!(overlay.first & VXLAN_HAS_ID))
		return 0;
	offset += sizeof(overlay) + ETH_HLEN;
	return bpf_skb_load_bytes(skb, offset - sizeof(*ethertype), ethertype, sizeof(*ethertype)) ? 0 : offset;
}

/* Replace `headers` with those inside a VXLAN, Geneve or IP-in-IP packet. Return false for any other packet. */
static __always_inline bool parse_inner(struct __sk_buff *skb, struct headers *headers)
{
	__u32 offset = headers->payload_offset;
	__be16 ethertype = 0;

	if (headers->protocol == IPPROTO_UDP)
		offset = overlay_payload(skb, offset, &ethertype);
	else if (headers->protocol == IPPROTO_IPIP)
		ethertype = bpf_htons(ETH_P_IP);
	else if (headers->protocol == IPPROTO_IPV6)
		ethertype = bpf_htons(ETH_P_IPV6);
	if (!offset || (ethertype != bpf_htons(ETH_P_IP) && ethertype != bpf_htons(ETH_P_IPV6)))
		return false;
	parse_as(skb, ethertype, offset, headers);
	return true;
}
