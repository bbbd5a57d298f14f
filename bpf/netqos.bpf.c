// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* The programs of the ebpf backend, one for each hook. README.md shows a packet's path through them. */

#include "classify.h"
#include "flows.h"
#include "handover.h"
#include "local.h"
#include "marks.h"
#include "shaping.h"

/* Return the slot of the pod behind the packet's device, or SLOT_NONE if the address has to decide. */
static __always_inline __u32 slot_by_device(const struct __sk_buff *skb)
{
	__u32 ifindex = skb->ifindex;

	return find_slot(&nq_devices, &ifindex);
}

static __always_inline int from_pod(struct __sk_buff *skb)
{
	__u32 tag = slot_by_device(skb), pod = tag;
	struct headers headers;

	if (!tag || may_be_ack(skb) || rule_set_of(tag, TX)) {
		parse(skb, ETH_HLEN, &headers);
		pod = tag ?: find_slot(&nq_addresses, &headers.source) ?: SLOT_UNKNOWN;
		tag = egress_tag(skb, &headers, pod);
		/* If the tag is erased, the uplink cannot match a Service's address again: DNAT has replaced it. */
		if (tag % SLOTS != pod)
			set_note(skb, NOTE_RULE | (tag % SLOTS) << NOTE_SLOT_SHIFT);
	}
	if (has_holds(pod))
		note_hold(skb, pod);
	set_tag(skb, tag);
	return PASS;
}

/* Tag a packet that enters an overlay. Should a later program erase the tag, the uplink reads the inner source address. */
static __always_inline void enter_overlay(struct __sk_buff *skb, const struct headers *headers, __u32 tag)
{
	set_tag(skb, tag);
	if (skb->ingress_ifindex && !find_slot(&nq_addresses, &headers->source))
		set_note(skb, NOTE_FORWARDED);
}

/* Return the tag of the rule that from_pod() noted, or SLOT_NONE unless that rule is the pod's own. */
static __always_inline __u32 noted_rule(const struct __sk_buff *skb, const struct headers *headers, __u32 pod)
{
	__u32 slot = (skb->hash >> NOTE_SLOT_SHIFT) % SLOTS;
	const struct slot *rule;

	if (!has_note(skb, NOTE_RULE | slot << NOTE_SLOT_SHIFT))
		return SLOT_NONE;
	rule = element(&nq_slots, index_of(slot, TX));
	if (!rule || rule->parent != pod)
		return SLOT_NONE;
	return slot | (headers->is_ack ? TAG_ACK : 0);
}

/* Charge TCP that leaves the node again, as for a NodePort, to L1's ingress. This is on with all of the host's downloads. */
static __always_inline int shape_forwarded(struct __sk_buff *skb)
{
	struct packet packet = { .slot = SLOT_UNKNOWN, .must_wait = true };
	const struct uplink *uplink;
	__u32 tag = tag_of(skb);
	struct headers headers;

	if (!is_from_wire(tag) || !is_shaped_by_flow(SLOT_DOWNLOADS))
		return PASS;
	uplink = element(&nq_uplinks, skb->ifindex);
	if (!uplink || uplink->has_pulls)
		return PASS;
	parse(skb, uplink->header_bytes, &headers);
	parse_inner(skb, &headers);
	if (headers.protocol != IPPROTO_TCP)
		return PASS;
	packet.header_bytes = uplink->header_bytes;
	/* Leave out the headers of an overlay that the packet has just entered. */
	packet.bytes = skb->wire_len - count_segments(skb, packet.header_bytes) * (headers.network_offset - ETH_HLEN);
	packet.is_ack = headers.is_ack;
	return shape(skb, &packet, tag - SLOT_FROM_WIRE, RX, true);
}

/* Check for the outer packet of WireGuard or of Cilium's IPsec. A pod can try sockets until one's hash looks like the
 * note, so its own packets never count, whether they come straight from it or inside an overlay.
 */
static __always_inline bool was_shaped_in_clear(struct __sk_buff *skb, const struct headers *headers)
{
	__be16 ethertype;

	if (!has_note(skb, NOTE_SHAPED) || find_slot(&nq_addresses, &headers->source))
		return false;
	if (headers->protocol == IPPROTO_ESP)
		return ONCE(skb->ingress_ifindex) && !slot_by_origin(skb);
	return headers->protocol == IPPROTO_UDP && !ONCE(skb->ingress_ifindex) &&
	       !overlay_payload(skb, headers->payload_offset, &ethertype);
}

union packed_uplink {
	struct uplink uplink;
	__u32 word;
};

_Static_assert(sizeof(struct uplink) == sizeof(__u32), "a field is outside the word");

/* Return the tag of a packet that has none or enters an overlay, or SLOT_NONE if this device does not shape it.
 *
 * `uplink_word` holds the device's entry in nq_uplinks, which saves a second lookup.
 */
VERIFIED_ONCE int classify_egress(struct __sk_buff *skb, __u32 tag, __u32 uplink_word)
{
	const union packed_uplink packed = { .word = uplink_word };
	const struct uplink *uplink = &packed.uplink;
	struct headers headers;
	__u32 slot;

	parse(skb, uplink->header_bytes, &headers);
	if (!tag) {
		if (was_shaped_in_clear(skb, &headers)) {
			/* ESP has copied the mark that the packet got in the clear. */
			if (uplink->has_marks && headers.protocol == IPPROTO_ESP)
				set_dscp(skb, headers.network_offset, headers.version, 0);
			return SLOT_NONE;
		}
		slot = slot_of_untagged(skb, uplink, &headers);
		/* A keep-alive of the window programs has no socket, and must not cost its connection the slot. */
		if (tracks_any_flows(uplink) && !ONCE(skb->ingress_ifindex) && (skb->sk || headers.protocol != IPPROTO_TCP))
			slot = learn_flow(skb, uplink, &headers, slot);
		tag = noted_rule(skb, &headers, slot) ?: egress_tag(skb, &headers, slot);
	}
	if (uplink->tunnel != TUNNEL_OVERLAY)
		return tag;
	enter_overlay(skb, &headers, tag);
	return SLOT_NONE;
}

static __always_inline int to_wire(struct __sk_buff *skb)
{
	const struct uplink *uplink = element(&nq_uplinks, skb->ifindex);
	struct packet packet = { .bytes = skb->wire_len };
	__u32 tag = tag_of(skb), slot, tunnel;
	bool is_charged = tag == SLOT_CHARGED;
	int verdict = PASS;

	if (!uplink)
		return PASS;
	tunnel = uplink->tunnel;
	if (is_from_wire(tag))
		tag = SLOT_UNKNOWN;
	else if (is_charged || tag == SLOT_TO_SIBLING) /* the latter through the switch, as in macvlan's VEPA mode */
		tag = SLOT_NONE;
	if (!tag || tunnel == TUNNEL_OVERLAY)
		tag = classify_egress(skb, tag, (union packed_uplink){ .uplink = *uplink }.word);
	if (!tag)
		return PASS;
	packet.slot = slot = tag % SLOTS;
	packet.is_ack = tag & TAG_ACK;
	packet.header_bytes = uplink->header_bytes;
	if (tunnel == TUNNEL_PROCESS && slot < SLOT_FIRST_POD) {
		if (slot == SLOT_DOWNLOADS)
			postpone(skb, slot_hold(slot));
		return PASS;
	}
	if (tunnel) { /* count the frame as the pod sent it */
		__u32 segments = count_segments(skb, packet.header_bytes);

		packet.bytes += segments * (ETH_HLEN - uplink->header_bytes);
		packet.added_bytes = segments * (WIREGUARD_BYTES - ETH_HLEN);
		packet.skips_level = tunnel == TUNNEL_PROCESS;
	}
	/* Cilium encrypts by redirecting from the uplink's egress hook, where the packet has been charged. */
	if (!tunnel || !is_charged)
		verdict = shape(skb, &packet, uplink->tx_domain, TX, true);
	else
		restore_departure(skb, slot, packet.is_ack);
	if (verdict == PASS)
		hold_reply(skb, slot, packet.is_ack, packet.min_wait && !packet.is_thin);
	if (uplink->has_marks)
		mark_packet(skb, packet.slot, uplink->header_bytes);
	if (tunnel == TUNNEL_WIREGUARD)
		set_note(skb, NOTE_SHAPED);
	set_tag(skb, SLOT_CHARGED);
	return verdict;
}

/* Shape a packet that will pass no pod device. */
static __always_inline int shape_without_device(struct __sk_buff *skb, const struct headers *headers, __u32 slot,
						__u32 bytes, __u32 domain)
{
	struct packet packet = { .slot = apply_rules(skb, headers, slot, RX), .bytes = bytes, .is_ack = headers->is_ack };
	int verdict;

	packet.header_bytes = headers->network_offset;
	verdict = shape(skb, &packet, domain, RX, false);
	hand_over(skb, packet.bytes, packet.wait);
	return verdict;
}

/* All ingress counts as the host's until it is offered to a slot. IPsec's tunnel mode delivers it twice on one device. */
static __always_inline __u32 count_arrival(struct __sk_buff *skb, const struct uplink *uplink)
{
	__u32 index = index_of(uplink->rx_domain, RX), bytes = received_bytes(skb, uplink->header_bytes);
	struct totals *totals = element(&nq_totals, index);

	set_tag(skb, SLOT_FROM_WIRE + uplink->rx_domain);
	if (!totals || uplink->tunnel)
		return bytes;
	if (is_esp(skb, uplink->header_bytes))
		set_note(skb, NOTE_COUNTED);
	else if (has_note(skb, NOTE_COUNTED))
		return bytes;
	report_host_bytes(totals, index);
	totals->host_bytes += bytes;
	return bytes;
}

/* macvlan delivers traffic within the node through its parent's ingress hook (macvlan_queue_xmit()). Check for such a
 * packet, and tag a sibling's as from_pod() would, in case the host routes it. A packet from a NIC has no socket, so
 * it cannot pass for a sibling's.
 */
static __always_inline bool stays_on_node(struct __sk_buff *skb, const struct headers *headers)
{
	const struct sibling *sender = skb->sk ? find_sibling(&headers->source) : NULL;

	if (sender)
		set_tag(skb, egress_tag(skb, headers, sender->slot % SLOTS));
	return sender || tag_of(skb) == SLOT_TO_SIBLING;
}

static __always_inline int from_wire(struct __sk_buff *skb)
{
	const struct uplink *uplink = element(&nq_uplinks, skb->ifindex);
	__u32 slot = SLOT_NONE, bytes;
	struct headers headers;

	if (!uplink) {
		/* cilium_net. Cilium redirects there from the uplink's egress hook for IPsec, and then erases the tag. */
		if (tag_of(skb) == SLOT_CHARGED)
			set_note(skb, NOTE_SHAPED);
		return PASS;
	}
	/* On an overlay's device, the uplink has already read the inner headers. */
	if (!(tracks_any_flows(uplink) || uplink->has_siblings) || uplink->tunnel == TUNNEL_OVERLAY) {
		count_arrival(skb, uplink);
		return PASS;
	}
	parse(skb, uplink->header_bytes, &headers);
	if (uplink->has_siblings && !is_control_frame(skb, &headers)) {
		if (stays_on_node(skb, &headers))
			return PASS;
		slot = see_sibling(find_sibling(&headers.destination));
	}
	bytes = count_arrival(skb, uplink);
	if (!slot) {
		slot = tracks_any_flows(uplink) ? slot_by_flow(skb, uplink, &headers, bytes) : SLOT_NONE;
		if (!slot)
			return PASS;
		bytes = flow_bytes(skb, &headers, bytes);
	}
	set_tag(skb, SLOT_CHARGED);
	return shape_without_device(skb, &headers, slot, bytes, uplink->rx_domain);
}

/* Shape a packet from the wire that got a sibling's address only on the host, through NAT or a tunnel. */
static __always_inline int to_sibling(struct __sk_buff *skb)
{
	const struct sibling *receiver;
	__u32 tag = tag_of(skb);
	struct headers headers;

	parse(skb, ETH_HLEN, &headers);
	receiver = find_sibling(&headers.destination);
	if (!receiver)
		return PASS;
	set_tag(skb, SLOT_TO_SIBLING);
	if (!is_from_wire(tag))
		return PASS;
	return shape_without_device(skb, &headers, receiver->slot % SLOTS, skb->wire_len, tag - SLOT_FROM_WIRE);
}

/* Shape a packet that reaches a pod from within the node. Counting its segments here would exceed the stack. */
VERIFIED_ONCE int between_pods(struct __sk_buff *skb, __u32 tag, __u32 is_inside_pod, __u32 segments)
{
	struct packet packet = { .bytes = skb->wire_len, .segments = segments, .is_ack = tag & TAG_ACK };
	__u32 sender = tag % SLOTS;
	struct headers headers;

	set_tag(skb, SLOT_NONE); /* so that a second hook on the path does not charge the packet again */
	if (!is_inside_pod) {
		sender = sender ?: slot_by_origin(skb);
		packet.slot = slot_by_device(skb);
	}
	if (!tag || !packet.slot || skb->protocol != bpf_htons(ETH_P_IP)) {
		parse(skb, ETH_HLEN, &headers);
		if (is_control_frame(skb, &headers))
			return PASS;
		sender = sender ?: find_slot(&nq_addresses, &headers.source);
		packet.slot = packet.slot ?: find_slot(&nq_addresses, &headers.destination);
		packet.is_ack = headers.is_ack;
	}
	if (is_inside_pod)
		packet.bytes = received_bytes(skb, ETH_HLEN);
	return shape_local(skb, &packet, sender, !is_inside_pod);
}

/* Shape a packet on its way to a pod. */
static __always_inline int to_pod(struct __sk_buff *skb, bool is_inside_pod)
{
	struct packet packet = { .header_bytes = ETH_HLEN };
	__u32 tag = tag_of(skb);
	struct headers headers;
	int verdict;

	if (!tag && !is_inside_pod) {
		const struct uplink *origin = element(&nq_uplinks, skb->ingress_ifindex);

		if (origin) {
			tag = SLOT_FROM_WIRE + origin->rx_domain;
			packet.skips_level = packet.may_overtake = packet.must_wait = origin->tunnel == TUNNEL_OTHER_NIC;
		}
	}
	if (!is_from_wire(tag)) {
		bool is_from_host = is_inside_pod ? !tag : !ONCE(skb->ingress_ifindex);

		if (is_from_host || tag == SLOT_CHARGED)
			return PASS;
		return between_pods(skb, tag, is_inside_pod, count_segments(skb, ETH_HLEN));
	}
	set_tag(skb, SLOT_NONE); /* so that a second hook on the path does not charge the packet again */

	/* An ifindex inside a pod means nothing in the node's namespace. */
	packet.slot = is_inside_pod ? SLOT_NONE : slot_by_device(skb);
	packet.bytes = is_inside_pod ? received_bytes(skb, ETH_HLEN) : skb->wire_len;
	if (!packet.slot || may_be_ack(skb) || rule_set_of(packet.slot, RX)) {
		parse(skb, ETH_HLEN, &headers);
		if (is_control_frame(skb, &headers) && !packet.slot)
			packet.slot = SLOT_CONTROL;
		packet.slot = packet.slot ?: find_slot(&nq_addresses, &headers.destination) ?: SLOT_UNKNOWN;
		packet.slot = apply_rules(skb, &headers, packet.slot, RX);
		packet.is_ack = headers.is_ack;
	}
	verdict = shape(skb, &packet, tag - SLOT_FROM_WIRE, RX, !is_inside_pod);
	hand_over(skb, packet.bytes, packet.wait);
	return verdict;
}

/* Ingress of a pod's host-side veth. */
SEC("tc") int netqos_from_pod(struct __sk_buff *skb)
{
	return from_pod(skb);
}

/* Egress of an uplink or a tunnel. */
SEC("tc") int netqos_to_wire(struct __sk_buff *skb)
{
	return shape_forwarded(skb) == TC_ACT_SHOT ? TC_ACT_SHOT : to_wire(skb);
}

/* Ingress of an uplink, a tunnel or cilium_net. */
SEC("tc") int netqos_from_wire(struct __sk_buff *skb)
{
	return from_wire(skb);
}

/* Egress of a pod's host-side veth. */
SEC("tc") int netqos_to_pod(struct __sk_buff *skb)
{
	return to_pod(skb, false);
}

/* Ingress of a pod's own device, for a CNI whose bpf_redirect_peer() skips the host-side veth. */
SEC("tc") int netqos_in_pod(struct __sk_buff *skb)
{
	return to_pod(skb, true);
}

/* Egress of the host's own ipvlan or macvlan device. */
SEC("tc") int netqos_to_sibling(struct __sk_buff *skb)
{
	return to_sibling(skb);
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
