// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* The egress filter of the stand-in, for IPv4. It polices with a bucket of one second, as terway-qos does where it
 * writes no departure times.
 */

#include <stdbool.h>
#include <stddef.h>
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/ip.h>
#include <linux/pkt_cls.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define SECOND 1000000000LL
#define SMALLEST_RATE 1000000

struct pod {
	__u64 level;
	__u64 limit;
};

#define MAP(name, map_type, value_type, entries) \
	struct {                                 \
		__uint(type, map_type);          \
		__type(key, __u32);              \
		__type(value, value_type);       \
		__uint(max_entries, entries);    \
	} name SEC(".maps")

MAP(pods, BPF_MAP_TYPE_HASH, struct pod, 64); /* by address */
MAP(rates, BPF_MAP_TYPE_ARRAY, __u64, 3);     /* by level, in bytes per second */
MAP(empty_at, BPF_MAP_TYPE_HASH, __s64, 67);  /* when each bucket was empty, by level or address */
MAP(offered, BPF_MAP_TYPE_ARRAY, __u64, 1);   /* bytes, counted before any drop */

static __always_inline bool fits(struct __sk_buff *skb, __u32 bucket, __u64 rate)
{
	__s64 *last = bpf_map_lookup_elem(&empty_at, &bucket), now = bpf_ktime_get_ns(), next = now - SECOND;

	if (rate < SMALLEST_RATE)
		return true;
	if (last && *last > next)
		next = *last;
	next += skb->wire_len * SECOND / rate;
	return next <= now && !bpf_map_update_elem(&empty_at, &bucket, &next, BPF_ANY);
}

/* qos_cgroup() and qos_global(). A packet whose source is no pod's gets the host's net_cls id, which is 0. */
SEC("tc") int terway_egress(struct __sk_buff *skb)
{
	__u32 zero = 0, source, level;
	__u64 *bytes = bpf_map_lookup_elem(&offered, &zero), *rate;
	struct pod *pod;

	if (!bytes || skb->protocol != bpf_htons(ETH_P_IP) ||
	    bpf_skb_load_bytes(skb, ETH_HLEN + offsetof(struct iphdr, saddr), &source, sizeof(source)))
		return TC_ACT_PIPE;
	__sync_fetch_and_add(bytes, skb->wire_len);
	pod = bpf_map_lookup_elem(&pods, &source);
	skb->priority = level = pod ? pod->level : 0;
	if (pod && !fits(skb, source, pod->limit))
		return TC_ACT_SHOT;
	rate = bpf_map_lookup_elem(&rates, &level);
	return rate && !fits(skb, level, *rate) ? TC_ACT_SHOT : TC_ACT_PIPE;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
