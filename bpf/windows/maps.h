/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* The maps of windows.bpf.c. None is pinned. agent/netqos/host/windows/programs.py mirrors them. */
#pragma once

#include <linux/tcp.h>

#include "../pod_device.h"
#include "../weight.h"

#define PODS 1024
#define CONNECTIONS 32768
#define ADDRESSES (4 * PODS)
#define PATHS 4096

/* All times are microseconds. */
#define MILLISECOND 1000ULL
#define SECOND (1000 * MILLISECOND)

/* The least window. With one segment, the sender would wait for a delayed ACK each time. */
#define MIN_SEGMENTS 2
#define MAX_WINDOW (1 << 30)

#define ONCE(value) (*(volatile typeof(value) *)&(value))

/* Return `first - second` if that is negative, and else 0. It needs no branch, because the verifier follows every path,
 * and min() and max() would multiply them. The barrier keeps clang from turning the mask into a branch again.
 */
static __always_inline __s64 shortfall(__s64 first, __s64 second)
{
	__s64 difference = first - second;
	__s64 mask = difference >> 63;

	barrier_var(mask);
	return difference & mask;
}

static __always_inline __s64 min(__s64 first, __s64 second)
{
	return second + shortfall(first, second);
}

static __always_inline __s64 max(__s64 first, __s64 second)
{
	return first - shortfall(first, second);
}

/* The receivers of a group share a lease, a census and a due. `Group` in agent/netqos/model/windows.py names them. */
#define GROUPS 5

/* Written by the agent for each pod. */
struct membership {
	__u32 group, weight;
	bool covers_pauses, has_pulls; /* pauses.h */
};

/* Written by the agent for each group. Rates are bytes a millisecond. */
struct settings {
	__u64 expires;    /* windows are lowered until then */
	__u32 total_rate; /* the ingress total */
	__u32 level_rate; /* what the backend would give the group's receivers together */
	__u32 link_rate;  /* what the link carries for all groups together, while this one has its level rate */
	__u32 sure_rate;  /* up to which the group's windows grow also on a full link */
	__u32 queue_rate; /* the group's windows may cause a queue of this rate times the queue time */
	__u32 queue_time;
	bool is_split;    /* the backend splits the group's GSO packets, and serves its pods in turns of one frame */
};

/* The weight of the pods, or the count of the connections, that have received data in this epoch or the last (census.h). */
struct census {
	__u32 epoch;
	__s32 current, previous; /* by the epoch of their latest data */
};

/* All of a group's receivers together. */
struct level {
	__u64 bytes;
	struct census pods;
	__u32 most_in_epoch, most_in_last_epoch; /* the bytes of the fastest pod, for a weight of 1 */
	__s64 credit;                            /* pacing.h */
	__u64 credited_at;
};

/* Whether a download is bounded, or why it is left alone. `Treatment` in agent/netqos/model/windows.py explains each. */
enum treatment { BOUNDED, NO_SERVICE, NOT_TCP, UNKNOWN_SCALE, TABLE_FULL, OPTIONS, IGNORED, STALLED, TREATMENTS };

/* A pod, by the ifindex of its host-side device. The agent adds it with `has_ingress_qdisc`, and from then on only reads it,
 * because a write would replace the whole entry, and lose what the programs have counted meanwhile.
 */
struct pod {
	__u32 has_ingress_qdisc;
	__u64 held_cycles; /* in which the pod took all that was due to it */
	__u64 treated_bytes[TREATMENTS];
	__s64 entries; /* added to nq_connections, less those that the programs have deleted */
	__u64 bytes, bounded_bytes; /* due.h */
	struct census connections, needy_connections; /* download.h */
	struct membership membership; /* find_pod() copies it from nq_groups */
	__u32 counted_in;
	__u32 in_epoch, in_last_epoch;             /* its bytes */
	__u32 light_in_epoch, light_in_last_epoch; /* those of its bounded connections that are not needy */
};

struct path_key {
	__u32 device;
	__be32 peer_address[4];
	__u32 peer_port; /* 0 if the peer opens the connections */
};

/* The shortest recent handshake between a pod and a peer. */
struct path {
	__u64 expires, round_trip;
};

struct connection_key {
	__u32 device;
	__be32 pod_address[4], peer_address[4];
	__be16 pod_port, peer_port;
};

/* How far the programs have followed a connection's start. */
enum stage {
	MISSED_START, /* its data arrives, but its window scale is unknown */
	PEER_OPENED,
	POD_OPENED, /* or has answered the peer's SYN */
	ESTABLISHED,
};

/* cycle.h */
struct cycle {
	__u32 began, first_sequence;
	__u32 wait; /* that the ebpf backend has given its first packet */
	__u32 ack_sent, edge_before_ack, backlog;
	__be32 ack_timestamp;
	__u32 link_bytes_before, level_bytes_before, pod_bytes_before, bounded_bytes_before;
	__u32 has_paused; /* the sender had nothing to send for a while */
	__u32 had_room;   /* it had not used all of the window when the ACK reached it */
};

/* The agent reads `stage` and `seen`. */
struct connection {
	/* For `ack` and `edge`. Without CAP_PERFMON, the verifier accepts it only as the first field. */
	struct bpf_spin_lock lock;
	__u32 stage;
	__u64 seen;
	__u32 first_sequence; /* the pod's, after its SYN */
	__u32 ack, edge;      /* the highest ACK and the highest right edge that the pod's packets have carried */
	__u32 received_end;   /* of the highest data that the programs have seen arrive */
	__u32 peers_ack;      /* of the pod's own data */
	__u32 delivered;      /* the highest sequence number that the pod has acknowledged, with SACK too */
	__u32 window;         /* in bytes */
	__u32 round_trip;     /* the shortest */
	__u32 counted_in, counted_needy_in;
	__u16 segment_bytes;     /* of the peer's packets */
	__u16 max_segment_bytes; /* that the pod accepts */
	__u8 scale;
	__u8 exclusion; /* the treatment that leaves it alone for good, or BOUNDED */
	bool is_accepted;
	bool is_at_bound; /* the window is limited by the bound, and not by its start, the credit or the socket */
	bool is_needy;    /* it has used much of its window in its last cycle (download.h) */
	bool is_lowered; /* the pod's latest packet has offered less than its socket */

	/* gateways.h */
	__s32 keep_alive_bytes; /* received; each keep-alive takes its interval off */

	/* cycle.h and bound.h */
	__s32 extra_time;
	__u32 last_arrival, turnaround;
	__u32 covered_pause, covered_at, paused_at;
	__u32 link_bytes; /* at the end of its last cycle */
	__u32 slow_cycles, unraised_turnaround;
	struct cycle cycle;

	/* stalls.h */
	__u64 stalled_until;
	__u32 stalls, last_silence;
	__u32 silent_since, flight_bytes, last_flight_bytes;
	__u32 trial_began;        /* 0 unless the socket's window passes, to see whether the sender goes on */
	bool has_request;         /* the pod has sent data since the peer's last packet */
	bool has_repeated_flight; /* the last two flights had about the same size */
	bool had_early_data;      /* a trial has ended because data came too soon to be its answer */
};

/* What a packet's options say. */
struct options {
	__u32 offset; /* of the next one to read */
	__u8 kind, length, value[2];
	__u16 segment_bytes;
	__u8 scale;
	bool has_scale, has_sack, forbids_rewriting;
};

/* The timestamp option, where all common systems put it: first, after two bytes of padding (RFC 7323, appendix A). */
struct timestamps {
	__be32 header, value, echo;
};

/* The start of the SACK option, which follows them with the same padding. Its first block has the latest data. */
struct sack {
	__u8 padding[2], kind, length;
	__be32 start, end;
};

/* The packet in hand. It is kept off the stack, because without CAP_PERFMON the verifier of Linux 6.1 refuses a narrow
 * write to a stack slot after a wide one. The agent loads no program on a kernel where two packets can share it.
 */
struct segment {
	__u64 now;
	__u32 entry_device, tcp_offset, payload_offset, payload_bytes;
	__u32 wire_bytes, wait; /* of a packet to the pod; the wait is what the ebpf backend has given it */
	__u32 treatment;
	bool is_repeated; /* the programs have already seen its data */
	struct connection_key key;
	struct tcphdr tcp;
	struct timestamps timestamps;
	struct sack sack;
	struct ip_buffers ip;
	struct options options;
	struct path_key path_key;
	struct path path;
	__u64 empty_connection[sizeof(struct connection) / 8];
};

#define MAP(name, kind, key_type, value_type, entries)        \
	struct {                                              \
		__uint(type, kind);                           \
		__type(key, key_type);                        \
		__type(value, value_type);                    \
		__uint(max_entries, entries);                 \
	} name SEC(".maps")

MAP(nq_segment, BPF_MAP_TYPE_PERCPU_ARRAY, __u32, struct segment, 1);
MAP(nq_settings, BPF_MAP_TYPE_ARRAY, __u32, struct settings, GROUPS);
MAP(nq_level, BPF_MAP_TYPE_ARRAY, __u32, struct level, GROUPS);
MAP(nq_origins, BPF_MAP_TYPE_HASH, __u32, __u32, DEVICES);
MAP(nq_pods, BPF_MAP_TYPE_HASH, __u32, struct pod, PODS);
MAP(nq_groups, BPF_MAP_TYPE_HASH, __u32, struct membership, PODS);
MAP(nq_devices, BPF_MAP_TYPE_HASH, __be32[4], __u32, ADDRESSES); /* each address's host-side device, for in_pod() */
MAP(nq_max_entries, BPF_MAP_TYPE_HASH, __u32, __s64, PODS); /* the limit of each pod's `entries` */
MAP(nq_paths, BPF_MAP_TYPE_LRU_HASH, struct path_key, struct path, PATHS);
/* This is no LRU map, in which one pod could evict the others' entries. */
MAP(nq_connections, BPF_MAP_TYPE_HASH, struct connection_key, struct connection, CONNECTIONS);

static __always_inline void *only_entry(void *map)
{
	__u64 zero = 0;

	return bpf_map_lookup_elem(map, &zero);
}
