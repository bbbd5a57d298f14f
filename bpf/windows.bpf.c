// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* Slow a batch pod's downloads at their senders, by lowering the receive window in the pod's TCP packets.
 *
 * A sender keeps at most one window in flight. If all windows add up to what the paths hold plus a short queue, no job
 * can fill the queue before the line. The backend still decides every rate; windows/bound.h makes sure of that.
 *
 * Both programs run on a pod's host-side device, where NAT, Services and tunnels make no difference. They run beside
 * either backend, and need no CAP_PERFMON.
 */

#include <stddef.h>
#include <linux/pkt_cls.h>

#include "windows/bound.h"
#include "windows/handshake.h"
#include "windows/waits.h"

/* A shorter packet, such as a request or an ACK, does not make its connection active. */
#define MIN_DATA_BYTES 500

#define START_WINDOW (64 << 10)
#define MAX_WINDOW (1 << 30)

/* Return this CPU's buffer for the packet, and fill in `download` apart from the connection. */
static __always_inline struct segment *begin(struct __sk_buff *skb, struct download *download)
{
	struct segment *segment = only_entry(&nq_segment);

	if (!segment)
		return NULL;
	segment->key = (struct connection_key){ .device = skb->ifindex };
	segment->now = bpf_ktime_get_ns() / 1000;
	download->settings = only_entry(&nq_settings);
	if (!download->settings)
		return NULL;
	download->level = only_entry(&nq_level);
	if (!download->level)
		return NULL;
	download->pod = bpf_map_lookup_elem(&nq_pods, &segment->key.device);
	return download->pod ? segment : NULL;
}

/* Return the window field for one of the pod's packets, and record the right edge that it offers. */
static __always_inline __u16 offer(const struct download *download, const struct segment *segment)
{
	struct connection *connection = download->connection;
	__s64 allowed = min(allowed_window(download), MAX_WINDOW);
	__u32 ack = bpf_ntohl(segment->tcp.ack_seq);
	__u32 field = bpf_ntohs(segment->tcp.window);
	__u32 scale = connection->scale;
	__s64 acked_bytes;

	bpf_spin_lock(&connection->lock);
	acked_bytes = ahead(ack, connection->ack);
	/* A duplicate ACK counts as one only with the same window. And a large window grows no faster than in slow start,
	 * or the first connection of a burst would get the whole bound before the others are counted.
	 */
	if (acked_bytes > 0 || !connection->window) {
		connection->window = min(allowed, max(connection->window + acked_bytes, START_WINDOW));
		connection->ack = ack;
	}
	if (segment->now < download->settings->expires) {
		/* The right edge must never move back, so this rounds up. */
		__u64 window = max(connection->window, ahead(connection->edge, ack));

		field = min(field, (window + (1 << scale) - 1) >> scale);
	}
	if (ahead(ack + (field << scale), connection->edge) > 0)
		connection->edge = ack + (field << scale);
	bpf_spin_unlock(&connection->lock);
	return field;
}

static __always_inline void write_window(struct __sk_buff *skb, struct segment *segment, __be16 window)
{
	__be16 before = segment->tcp.window;

	if (window == before)
		return;
	segment->tcp.window = window;
	/* The checksum lies behind the window. Once it is writable, the second write cannot fail. */
	if (!bpf_l4_csum_replace(skb, segment->tcp_offset + offsetof(struct tcphdr, check), before, window, sizeof(window)))
		bpf_skb_store_bytes(skb, segment->tcp_offset + offsetof(struct tcphdr, window), &segment->tcp.window,
				    sizeof(window), 0);
}

/* Check whether the sender has ignored the windows, or has seen ACKs that did not pass this program. A FIN and a
 * window probe may lie one byte beyond the edge.
 */
static __always_inline bool is_beyond_edge(const struct connection *connection, const struct tcphdr *tcp)
{
	return tcp->ack && ahead(bpf_ntohl(tcp->ack_seq), connection->edge) > 1;
}

static __always_inline void from_pod(struct __sk_buff *skb)
{
	struct download download;
	struct segment *segment = begin(skb, &download);
	const struct tcphdr *tcp;

	if (!segment || !parse(skb, segment, FROM_POD))
		return;
	tcp = &segment->tcp;
	download.connection = bpf_map_lookup_elem(&nq_connections, &segment->key);
	if (download.connection) {
		/* With Fast Open, the pod offers a scaled window before the handshake has ended. */
		bool is_early = !download.connection->is_established;

		if (tcp->syn || tcp->rst || is_early || is_beyond_edge(download.connection, tcp)) {
			forget(segment, download.pod, download.connection);
		} else if (tcp->ack) {
			download.connection->seen = segment->now;
			write_window(skb, segment, bpf_htons(offer(&download, segment)));
		}
	}
	if (tcp->syn)
		begin_handshake(skb, segment, download.pod);
}

static __always_inline __u32 origin_of(struct __sk_buff *skb, struct segment *segment)
{
	const __u32 *origin;

	segment->entry_device = skb->ingress_ifindex;
	origin = bpf_map_lookup_elem(&nq_origins, &segment->entry_device);
	return origin ? *origin : UNKNOWN;
}

/* Update a connection's entry with a packet from its peer, and return whether the entry stays. */
static __always_inline bool follow_peer(struct __sk_buff *skb, struct segment *segment, struct connection *connection)
{
	if (segment->tcp.fin || segment->tcp.rst)
		return false;
	if (!connection->is_established)
		return end_handshake(skb, segment, connection);
	/* The pod may have missed the first SYN-ACK, and this one's options can differ. */
	return !segment->tcp.syn;
}

static __always_inline void to_pod(struct __sk_buff *skb)
{
	struct download download;
	struct segment *segment = begin(skb, &download);
	struct connection *connection;
	struct pod *pod;
	__u32 origin;
	bool is_measured;

	if (!segment)
		return;
	pod = download.pod;
	origin = origin_of(skb, segment);
	if (origin == UPLINK && !pod->is_reached)
		pod->is_reached = true;
	is_measured = origin == UPLINK && segment->now < download.settings->expires;
	if (is_measured)
		count_arrival(download.level, pod, skb->wire_len, segment->now);

	if (!parse(skb, segment, TO_POD))
		return;
	download.connection = connection = bpf_map_lookup_elem(&nq_connections, &segment->key);
	if (!connection)
		return;
	/* The agent may not yet know a new IFB, so its origin is not asked for. */
	if (origin != UPLINK && connection->is_established) {
		note_return_from_ifb(segment, pod, connection);
	} else if (origin != UPLINK || !follow_peer(skb, segment, connection)) {
		forget(segment, pod, connection);
	} else if (is_measured && (segment->tcp.syn || skb->len >= MIN_DATA_BYTES)) {
		count_active(&pod->connections, &connection->counted_in);
		note_arrival(skb, segment, pod, connection);
		advance_round(&download, skb->wire_len, segment->now);
	}
}

/* Ingress of a pod's host-side device, before any program that redirects. */
SEC("tc") int netqos_window_tx(struct __sk_buff *skb)
{
	from_pod(skb);
	return TC_ACT_UNSPEC;
}

/* Egress of a pod's host-side device: after the ebpf backend's program, and before the tc backend's redirect. */
SEC("tc") int netqos_window_rx(struct __sk_buff *skb)
{
	to_pod(skb);
	return TC_ACT_UNSPEC;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
