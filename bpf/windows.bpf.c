// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* Slow downloads at their senders, by lowering the receive window in the receivers' TCP packets.
 *
 * A sender keeps at most one window in flight. If all windows add up to what the paths hold plus a short queue, no job
 * can fill the queue before the line. The backend still decides every rate; windows/bound.h makes sure of that.
 *
 * The programs run on a pod's host-side device, where NAT, Services and tunnels make no difference, and inside the pod
 * where a CNI skips that device. Those for the host's own connections run on the uplinks (windows/host.h). All run beside
 * either backend, and need CAP_PERFMON only to adopt connections.
 */

#include <linux/pkt_cls.h>

#include "handover.h"
#include "windows/adoption.h"
#include "windows/gateways.h"
#include "windows/handshake.h"
#include "windows/host.h"
#include "windows/offer.h"

/* A shorter packet, such as a request or an ACK, does not make its connection active. */
#define MIN_DATA_BYTES 500

/* Return this CPU's buffer for a packet on the pod's host-side device. */
static __always_inline struct segment *begin(struct __sk_buff *skb)
{
	struct segment *segment = only_entry(&nq_segment);

	if (segment) {
		segment->key = (struct connection_key){ .device = skb->ifindex };
		segment->now = bpf_ktime_get_ns() / 1000;
		segment->wire_bytes = skb->wire_len;
		segment->wait = 0;
	}
	return segment;
}

/* Check whether a packet of the pod, other than a SYN, ends its connection's entry. */
static __always_inline bool ends_entry(const struct tcphdr *tcp, const struct connection *connection)
{
	/* The peer may never close its end. If it goes on sending instead, the connection is adopted again. */
	if (tcp->rst || tcp->fin)
		return true;
	/* A CNI lets the handshake pass the host-side device, but not the data. No cycle would ever raise this bound. */
	if (connection->stage == ESTABLISHED && !connection->exclusion)
		return tcp->ack && ahead(bpf_ntohl(tcp->ack_seq), connection->received_end) > 0;
	/* With Fast Open, the pod offers a scaled window before the handshake has ended. */
	return connection->stage == PEER_OPENED || connection->stage == POD_OPENED;
}

static __always_inline void follow_ack(struct __sk_buff *skb, struct segment *segment, const struct download *download)
{
	struct connection *connection = download->connection;

	connection->seen = segment->now;
	if (connection->exclusion || is_keep_alive(segment, connection))
		return;
	/* The sender has ignored the windows, or has seen ACKs that did not pass this program. A FIN and a window probe may
	 * lie one byte beyond the edge.
	 */
	if (ahead(bpf_ntohl(segment->tcp.ack_seq), connection->edge) > 1) {
		connection->exclusion = IGNORED;
		return;
	}
	note_own_packet(segment, connection);
	write_window(skb, segment, bpf_htons(offer(skb, segment, download)));
	send_keep_alive(skb, segment, connection);
}

/* Follow a TCP packet that a receiver sends. */
static __always_inline void from_pod(struct __sk_buff *skb, struct segment *segment)
{
	const struct tcphdr *tcp = &segment->tcp;
	struct connection *connection;
	struct download download;

	if (!find_pod(segment, &download))
		return;
	connection = bpf_map_lookup_elem(&nq_connections, &segment->key);
	if (tcp->syn) {
		if (connection && connection->stage != PEER_OPENED)
			forget(segment, download.pod, connection);
		read_options(skb, segment);
		follow_own_syn(segment, download.pod);
		return;
	}
	if (!connection)
		return;
	download.connection = connection;
	if (ends_entry(tcp, connection))
		forget(segment, download.pod, connection);
	else if (tcp->ack && connection->stage == ESTABLISHED)
		follow_ack(skb, segment, &download);
	else if (tcp->ack)
		adopt(skb, segment, connection);
}

/* Update a connection's entry with a packet from its peer, and return whether the entry stays. */
static __always_inline bool follow_peer(struct segment *segment, struct connection *connection)
{
	if (segment->tcp.fin || segment->tcp.rst)
		return false;
	if (connection->stage == POD_OPENED)
		return end_handshake(segment, connection);
	/* The pod may have missed the first SYN or SYN-ACK, and this one's options can differ. */
	return !segment->tcp.syn;
}

/* Follow a TCP packet that has no entry, and return its treatment. */
static __always_inline enum treatment follow_unknown(struct segment *segment, struct pod *pod)
{
	const struct tcphdr *tcp = &segment->tcp;

	if (!has_free_entries(segment, pod))
		return TABLE_FULL;
	if (tcp->syn && !tcp->ack)
		follow_peers_syn(segment, pod);
	else if (READS_SOCKETS && !tcp->syn && !tcp->fin && !tcp->rst && segment->payload_bytes)
		remember(segment, pod, MISSED_START);
	return UNKNOWN_SCALE;
}

/* Follow a TCP packet from an uplink, and return its treatment. */
static __always_inline enum treatment follow_arrival(struct __sk_buff *skb, struct segment *segment,
						     struct download *download)
{
	struct connection *connection = bpf_map_lookup_elem(&nq_connections, &segment->key);
	enum treatment treatment;

	if (segment->tcp.syn)
		read_options(skb, segment);
	if (!connection)
		return follow_unknown(segment, download->pod);
	download->connection = connection;
	segment->is_repeated = ahead(end_of(segment), connection->received_end) <= 0;
	if (connection->stage != ESTABLISHED || !segment->is_repeated)
		connection->received_end = end_of(segment);
	if (segment->tcp.ack)
		connection->peers_ack = bpf_ntohl(segment->tcp.ack_seq);
	if (!follow_peer(segment, connection)) {
		treatment = treatment_of(download, segment->now);
		forget(segment, download->pod, connection);
		return treatment;
	}
	if (connection->stage != ESTABLISHED || connection->exclusion)
		return treatment_of(download, segment->now);

	/* A middlebox may have lowered only the segment size that the peer announced. */
	connection->segment_bytes =
		max(connection->segment_bytes, min(skb->gso_size ?: segment->payload_bytes, connection->max_segment_bytes));
	if (segment->payload_bytes && segment->now >= connection->stalled_until)
		follow_data(skb, segment, download);
	note_peers_packet(segment, connection);
	count_for_keep_alive(segment, connection);
	treatment = treatment_of(download, segment->now);
	if (treatment == BOUNDED && (segment->tcp.syn || skb->len >= MIN_DATA_BYTES))
		count_connection(download->pod, connection, segment->wire_bytes);
	return treatment;
}

/* Count and follow a packet from an uplink. */
static __always_inline void from_uplink(struct __sk_buff *skb, struct segment *segment, bool is_tcp)
{
	struct download download;
	__u64 treatment;

	if (!find_pod(segment, &download))
		return;
	if (segment->now < download.settings->expires)
		count_arrival(download.level, download.pod, segment->wire_bytes, segment->now);
	segment->treatment = is_tcp ? follow_arrival(skb, segment, &download) : NOT_TCP;
	/* Without CAP_PERFMON, the verifier refuses an offset that differs between paths, but accepts one from memory. */
	treatment = ONCE(segment->treatment);
	if (treatment < TREATMENTS)
		__sync_fetch_and_add(&download.pod->treated_bytes[treatment], segment->wire_bytes);
}

/* Follow a TCP packet from within the node, or one that returns from the IFB, which the agent may not know yet. */
static __always_inline void from_node(struct segment *segment)
{
	struct connection *connection = bpf_map_lookup_elem(&nq_connections, &segment->key);
	struct pod *pod;

	if (!connection)
		return;
	pod = bpf_map_lookup_elem(&nq_pods, &segment->key.device);
	if (!pod)
		return;
	if (connection->stage == ESTABLISHED)
		note_delivery(segment, connection);
	else if (connection->stage == POD_OPENED)
		forget(segment, pod, connection);
}

/* Check whether this hook sees a packet from an uplink for the first time.
 *
 * The tc backend's packets normally pass it before and after the IFB. Beside an `ingress` qdisc, nftables takes them
 * before this hook, so they pass it only afterwards, and their wait on the node is a part of the turnaround.
 */
static __always_inline bool is_arrival(struct __sk_buff *skb, struct segment *segment)
{
	const struct pod *pod;
	const __u32 *origin;

	segment->entry_device = skb->ingress_ifindex;
	origin = bpf_map_lookup_elem(&nq_origins, &segment->entry_device);
	if (!origin)
		return false;
	if (*origin != IFB)
		return *origin == UPLINK;
	pod = bpf_map_lookup_elem(&nq_pods, &segment->key.device);
	return pod && pod->has_ingress_qdisc;
}

static __always_inline void to_pod(struct __sk_buff *skb, struct segment *segment)
{
	bool is_tcp = parse(skb, ETH_HLEN, segment, TO_POD);

	take_over(skb, &segment->wire_bytes, &segment->wait);
	if (is_arrival(skb, segment))
		from_uplink(skb, segment, is_tcp);
	else if (is_tcp)
		from_node(segment);
}

/* An ifindex inside a pod means nothing in the node's namespace, so the packet's address names its pod. */
static __always_inline void in_pod(struct __sk_buff *skb, struct segment *segment)
{
	bool is_tcp = parse(skb, ETH_HLEN, segment, TO_POD);
	const __u32 *device = bpf_map_lookup_elem(&nq_devices, segment->key.pod_address);

	if (!device)
		return;
	segment->key.device = *device;
	if (take_over(skb, &segment->wire_bytes, &segment->wait))
		from_uplink(skb, segment, is_tcp);
}

/* Follow a TCP packet on an uplink's ingress, if it belongs to a connection of the host. */
static __always_inline void to_host(struct __sk_buff *skb, struct segment *segment)
{
	struct host_start *start = find_start(segment);
	struct connection *connection;

	if (!start)
		return;
	segment->now = bpf_ktime_get_ns() / 1000;
	if (segment->tcp.syn)
		read_options(skb, segment);
	connection = connection_in(start);
	if (connection->stage != ESTABLISHED || ahead(end_of(segment), connection->received_end) > 0)
		connection->received_end = end_of(segment);
	/* This also ends an entry whose addresses and ports NAT has since given to a pod. */
	if (!follow_peer(segment, connection)) {
		delete_start(segment, start);
		return;
	}
	segment->key.device = start->receiver;
	if (segment->key.device == NO_RECEIVER) {
		meter(segment, start);
		return;
	}
	segment->wire_bytes = bytes_on_wire(skb, segment);
	from_uplink(skb, segment, true);
}

/* Ingress of a pod's host-side device, before any program that redirects. */
SEC("tc") int netqos_window_tx(struct __sk_buff *skb)
{
	struct segment *segment = begin(skb);

	if (segment && parse(skb, ETH_HLEN, segment, FROM_POD))
		from_pod(skb, segment);
	return TC_ACT_UNSPEC;
}

/* Egress of a pod's host-side device: after the ebpf backend's program, and before a CNI's and the tc backend's redirect. */
SEC("tc") int netqos_window_rx(struct __sk_buff *skb)
{
	struct segment *segment = begin(skb);

	if (segment)
		to_pod(skb, segment);
	return TC_ACT_UNSPEC;
}

/* Ingress of a pod's own device, after the ebpf backend's program, for a CNI whose bpf_redirect_peer() skips the other. */
SEC("tc") int netqos_window_in(struct __sk_buff *skb)
{
	struct segment *segment = begin(skb);

	if (segment)
		in_pod(skb, segment);
	return TC_ACT_UNSPEC;
}

/* Egress of an uplink or a tunnel. A packet that the node forwards has come in through a device. */
SEC("tc") int netqos_host_tx(struct __sk_buff *skb)
{
	struct segment *segment;

	if (skb->ingress_ifindex || is_foreign(skb, FROM_POD))
		return TC_ACT_UNSPEC;
	segment = only_entry(&nq_segment);
	if (segment && parse_on_uplink(skb, segment, FROM_POD) && !is_hosts_keep_alive(skb, segment) &&
	    follow_hosts_packet(skb, segment))
		from_pod(skb, segment);
	return TC_ACT_UNSPEC;
}

/* Ingress of an uplink or a tunnel: after the ebpf backend's program, and before the hook on which the tc backend redirects. */
SEC("tc") int netqos_host_rx(struct __sk_buff *skb)
{
	struct segment *segment;

	if (is_foreign(skb, TO_POD))
		return TC_ACT_UNSPEC;
	segment = only_entry(&nq_segment);
	if (!segment)
		return TC_ACT_UNSPEC;
	segment->wait = 0;
	take_over(skb, &segment->wire_bytes, &segment->wait);
	if (parse_on_uplink(skb, segment, TO_POD))
		to_host(skb, segment);
	return TC_ACT_UNSPEC;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
