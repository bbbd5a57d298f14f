// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* A stand-in for the paths that packets take in Calico's eBPF mode, for TCP and UDP over IPv4.
 *
 * It follows Felix 3.32.1 (tc.c, conntrack.h and fib_co_re.h in felix/bpf-gpl). A connection's first packet passes the
 * receiving pod's host-side device, where the policy runs. Later packets are handed to the pod's own device, unless the
 * first one has ruled that out. The kernel cuts each program's name to that of Felix's, "cali_tc_preambl".
 */

#include <stdbool.h>
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/pkt_cls.h>
#include <linux/tcp.h>
#include <linux/udp.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define AF_INET 2
#define DENIED_PORT 666
#define IP_FIELD(name) (ETH_HLEN + __builtin_offsetof(struct iphdr, name))

/* The device through which a packet enters the host. FROM_HOST is bpfout.cali. */
enum entry { FROM_POD, FROM_WIRE, FROM_HOST };

struct flow {
	__be32 source, destination;
	__be16 source_port, destination_port;
	__u32 protocol;
};

struct connection {
	__be32 service; /* the address that the client has used, or 0 without NAT */
	__u32 entry;
	__u32 may_skip_device;
};

struct pod {
	__u32 device;
	__u32 has_ingress_limit;
};

#define MAP(name, kind, key_type, value_type, entries) \
	struct {                                       \
		__uint(type, kind);                    \
		__type(key, key_type);                 \
		__type(value, value_type);             \
		__uint(max_entries, entries);          \
	} name SEC(".maps")

MAP(connections, BPF_MAP_TYPE_LRU_HASH, struct flow, struct connection, 4096); /* as the client sends, after NAT */
MAP(pods, BPF_MAP_TYPE_HASH, __be32, struct pod, 256);
MAP(backends, BPF_MAP_TYPE_HASH, __be32, __be32, 256);
MAP(to_peer, BPF_MAP_TYPE_ARRAY, __u32, __u32, 1); /* bpfRedirectToPeer */

static __always_inline bool read_flow(struct __sk_buff *skb, struct flow *flow)
{
	struct iphdr ip;

	if (skb->protocol != bpf_htons(ETH_P_IP) || bpf_skb_load_bytes(skb, ETH_HLEN, &ip, sizeof(ip)))
		return false;
	*flow = (struct flow){ .source = ip.saddr, .destination = ip.daddr, .protocol = ip.protocol };
	if (ip.protocol != IPPROTO_TCP && ip.protocol != IPPROTO_UDP)
		return false;
	return !bpf_skb_load_bytes(skb, ETH_HLEN + sizeof(ip), &flow->source_port, 2 * sizeof(__be16));
}

/* Return the connection that a packet answers, or NULL. */
static __always_inline struct connection *find_answered(const struct flow *flow)
{
	struct flow request = { flow->destination, flow->source, flow->destination_port, flow->source_port, flow->protocol };

	return bpf_map_lookup_elem(&connections, &request);
}

static __always_inline void replace_address(struct __sk_buff *skb, __u32 protocol, __u32 offset, __be32 old, __be32 new)
{
	bool is_tcp = protocol == IPPROTO_TCP;
	__u32 checksum = is_tcp ? __builtin_offsetof(struct tcphdr, check) : __builtin_offsetof(struct udphdr, check);
	__u64 flags = BPF_F_PSEUDO_HDR | (is_tcp ? 0 : BPF_F_MARK_MANGLED_0) | sizeof(new);

	bpf_l4_csum_replace(skb, ETH_HLEN + sizeof(struct iphdr) + checksum, old, new, flags);
	bpf_l3_csum_replace(skb, IP_FIELD(check), old, new, sizeof(new));
	bpf_skb_store_bytes(skb, offset, &new, sizeof(new), 0);
}

/* Give a backend's reply its Service's address. */
static __always_inline void restore_service(struct __sk_buff *skb, const struct flow *flow, __be32 service)
{
	replace_address(skb, flow->protocol, IP_FIELD(saddr), flow->source, service);
}

/* Redirect past the host's stack. Only packets for the host, or without a route, go on. */
static __always_inline int forward(struct __sk_buff *skb, const struct flow *flow)
{
	struct bpf_fib_lookup route = {
		.family = AF_INET, .ifindex = skb->ifindex, .ipv4_src = flow->source, .ipv4_dst = flow->destination
	};
	long result = bpf_fib_lookup(skb, &route, sizeof(route), 0);
	struct bpf_redir_neigh next_hop = { .nh_family = AF_INET, .ipv4_nh = route.ipv4_dst };

	if (result != BPF_FIB_LKUP_RET_SUCCESS && result != BPF_FIB_LKUP_RET_NO_NEIGH)
		return TC_ACT_UNSPEC;
	return bpf_redirect_neigh(route.ifindex, &next_hop, sizeof(next_hop), 0);
}

/* Record a new connection. A limit that its pod gets later does not change its path. */
static __always_inline void track(const struct flow *flow, enum entry entry, __be32 service)
{
	const struct pod *pod = bpf_map_lookup_elem(&pods, entry == FROM_POD ? &flow->source : &flow->destination);
	struct connection connection = { .service = service, .entry = entry };

	connection.may_skip_device = !service && !(pod && pod->has_ingress_limit);
	bpf_map_update_elem(&connections, flow, &connection, BPF_NOEXIST);
}

static __always_inline int enter_host(struct __sk_buff *skb, enum entry entry)
{
	const struct connection *connection;
	const __u32 *redirects_to_peer;
	const struct pod *receiver;
	const __be32 *backend;
	__be32 service = 0;
	struct flow flow;
	__u32 zero = 0;

	if (!read_flow(skb, &flow))
		return TC_ACT_UNSPEC;
	backend = bpf_map_lookup_elem(&backends, &flow.destination);
	if (backend) {
		service = flow.destination;
		flow.destination = *backend;
		replace_address(skb, flow.protocol, IP_FIELD(daddr), service, flow.destination);
	}
	connection = find_answered(&flow);
	if (connection && connection->entry == FROM_HOST) {
		restore_service(skb, &flow, connection->service);
		return TC_ACT_UNSPEC;
	}
	connection = connection ?: bpf_map_lookup_elem(&connections, &flow);
	if (!connection) {
		track(&flow, entry, service);
		return forward(skb, &flow);
	}
	receiver = bpf_map_lookup_elem(&pods, &flow.destination);
	redirects_to_peer = bpf_map_lookup_elem(&to_peer, &zero);
	if (receiver && connection->may_skip_device && redirects_to_peer && *redirects_to_peer)
		return bpf_redirect_peer(receiver->device, 0);
	return forward(skb, &flow);
}

/* Ingress of a pod's host-side device. */
SEC("tc") int cali_tc_preamble_from_pod(struct __sk_buff *skb)
{
	return enter_host(skb, FROM_POD);
}

/* Ingress of the uplink and of a tunnel. */
SEC("tc") int cali_tc_preamble_from_wire(struct __sk_buff *skb)
{
	return enter_host(skb, FROM_WIRE);
}

/* Ingress of bpfout.cali. */
SEC("tc") int cali_tc_preamble_from_host(struct __sk_buff *skb)
{
	return enter_host(skb, FROM_HOST);
}

/* Egress of a pod's host-side device. */
SEC("tc") int cali_tc_preamble_to_pod(struct __sk_buff *skb)
{
	const struct connection *connection;
	struct flow flow;

	if (!read_flow(skb, &flow))
		return TC_ACT_UNSPEC;
	if (flow.destination_port == bpf_htons(DENIED_PORT)) {
		bpf_map_delete_elem(&connections, &flow);
		return TC_ACT_SHOT;
	}
	connection = find_answered(&flow);
	if (connection && connection->service)
		restore_service(skb, &flow, connection->service);
	return TC_ACT_UNSPEC;
}

/* Egress of the other devices. */
SEC("tc") int cali_tc_preamble_to_wire(struct __sk_buff *skb)
{
	return TC_ACT_UNSPEC;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
