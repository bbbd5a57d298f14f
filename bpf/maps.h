/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* The maps, which are the interface to user space.
 *
 * plugins/netqos_ebpf/kernel/layout.py mirrors these structures. Pinned maps outlive the daemon, so a change to a
 * size or a meaning needs a new LAYOUT_VERSION there. A new map, a new value of a field, or a use for a reserved one
 * does not.
 *
 * Times are nanoseconds of CLOCK_MONOTONIC, rates are bytes per second, and a cost is the inverse of a rate (clock.h).
 */
#pragma once

#include <stdbool.h>
#include <linux/bpf.h>
#include <bpf/bpf_helpers.h>

#define LEVELS 3
#define LOWEST_LEVEL (LEVELS - 1)
#define DOMAINS 8 /* independent sets of levels: one for each uplink or pool of uplinks */
#define POINT_BITS 4 /* of index_of(domain, direction) */
#define SLOTS 1024
#define MAX_RULES 64
#define SENDERS 32768
#define PERIODS 256 /* of a calendar */
#define TICKETS 96 /* of an uplink or a pod's device, for blocks of packets in its fq */
#define BLOCK_OWNERS (2 * SLOTS) /* each slot, and its held replies */

/* The fair queues of the levels come before those of the shared limits. */
#define LEVEL_QUEUES_PER_POINT 4
#define LEVEL_QUEUES (DOMAINS * 2 * LEVEL_QUEUES_PER_POINT)

enum direction { TX, RX };

enum mode {
	MODE_OFF,    /* count only */
	MODE_EDT,    /* write departure times, which fq enforces */
	MODE_HOLD,   /* ingress: pass the data, and delay the pod's replies in the uplink's fq */
	MODE_POLICE, /* drop only */
};

/* A slot is a pod, a rule of a pod, or one of these. */
enum {
	SLOT_NONE,
	SLOT_UNKNOWN,
	SLOT_HOST,
	SLOT_CRITICAL,
	SLOT_CONTROL,
	SLOT_CHARGED,       /* occurs only in tags: an uplink has shaped the packet */
	SLOT_DOWNLOADS,     /* the host's bulk ingress; like an ingress rule of SLOT_HOST */
	SLOT_TO_SIBLING,    /* occurs only in tags: the host is handing the packet to a sibling */
	SLOT_FROM_WIRE = 8, /* plus the domain; occurs only in tags */
	SLOT_FIRST_POD = SLOT_FROM_WIRE + DOMAINS,
};

/* Return the array index of a slot or a domain in one direction. */
static __always_inline __u32 index_of(__u32 number, enum direction direction)
{
	return number * 2 + direction;
}

/* Return a level's number as an array index. Older verifiers forget a bound that the compiler checks on a copy. */
static __always_inline __u64 level_index(__u64 level)
{
	asm volatile("if %0 <= %1 goto +1; %0 = %1" : "+r"(level) : "i"(LOWEST_LEVEL));
	return level;
}

/* Written by user space. Settings and state are separate maps, so that a write never resets a clock. */

struct policy {
	__u64 mode;
	__s64 horizon; /* the longest wait in a level */
	__s64 total;   /* 0: no levels, only limits */
	__s64 guarantee[LEVELS];
	__s64 ceiling[LEVELS];
	__u64 protected_cost; /* the express budget of SLOT_CRITICAL and of SLOT_CONTROL */
	__u64 requested_total;  /* user space only: the value before rounding */
	__u64 explicit_horizon; /* 0 unless the user has set the horizon */
	__u64 requested[8];     /* user space only */
};

/* The part of a total that is not lent. It expires, so that a daemon that was killed leaves none behind. */
struct headroom {
	__s64 rate;
	__s64 expires;
};

struct slot {
	__u64 limit_cost; /* 0: unlimited */
	__s64 limit_horizon;
	__u64 minimum_cost; /* 0: no minimum */
	__u16 parent;       /* a rule's pod */
	__u8 level;
	__u8 is_used : 1;
	__u8 is_overloading : 1; /* only together with is_used, because older programs read the whole byte */
	__u8 limits_local; /* the limit also covers traffic between the node's pods */
	__u8 by_flow;      /* its connections are recorded in nq_flows */
	__u8 has_extras;   /* its entry in nq_extras is valid */
	__u8 has_shared_limit : 1; /* its entry in nq_shared is valid. Older releases also set the next bit */
	__u64 requested[2]; /* user space only */
};

/* The limit that a slot shares with the other pods of its namespace and level, which are its team. */
struct shared_limit {
	__u64 cost;
	__s64 horizon;
	__u64 queue;     /* its index in nq_fair_queues after LEVEL_QUEUES */
	__u64 requested; /* user space only */
};

/* The settings that few pods have. */
struct extras {
	__u64 packet_cost; /* for each segment; 0: no packet rate */
	__s64 packet_horizon;
	__s64 burst;        /* the time that the limit's clock may lag behind */
	__u64 requested[2]; /* user space only */
};

/* What a device above an uplink does to packets, and so where they are shaped. */
enum tunnel {
	TUNNEL_NONE,
	TUNNEL_OVERLAY,   /* adds headers: tagged on the device, and shaped on the uplink */
	TUNNEL_WIREGUARD, /* encrypts: shaped on the device, and not charged on the uplink */
	TUNNEL_PROCESS,   /* hands them to a process: limited on the device, and the host's on the uplink */
	TUNNEL_OTHER_NIC, /* is above no uplink, and has no programs: only the limits apply to what pods receive from it */
};

/* The flags save the lookups on a node that has no use for them. Older programs ignore these bits. */
struct uplink {
	__u8 tx_domain;
	__u8 rx_domain : 3;
	__u8 has_flows : 1;
	__u8 has_siblings : 1;
	__u8 has_pulls : 1; /* only connections to the ports of image pulls can be downloads */
	__u8 has_marks : 1; /* nq_marks applies */
	__u8 header_bytes; /* of the link layer */
	__u8 tunnel;       /* enum tunnel */
};

#define KEEP_DSCP 0xff

/* The DSCP of a slot's packets on their outermost header. */
struct mark {
	__u64 kept; /* bit n: a packet with the DSCP n in its pod's own header gets that value instead */
	__u8 dscp;
	__u8 is_used;
	__u8 reserved[6];
};

struct action {
	__u16 slot; /* SLOT_NONE: stay in the pod's slot */
	__u8 dscp;
	__u8 reserved;
};

/* Bit n of a mask stands for rule n. */
struct rule_set {
	__u64 any_address; /* rules without an address match */
	__u64 any_port;    /* rules without a port match */
	__u8 digest[16];   /* user space only */
	struct action actions[MAX_RULES];
};

enum match_kind { MATCH_IPV4, MATCH_IPV6, MATCH_TCP, MATCH_UDP };

struct match_key {
	__u32 prefix_bits;
	__u16 rule_set;
	__u16 kind;
	__u32 value[4]; /* an address or a port, in network byte order */
};

struct address {
	__u32 words[4]; /* IPv4 is mapped: ::ffff:a.b.c.d */
};

/* An address of a pod that shares the uplink with the host, through ipvlan or macvlan. */
struct sibling {
	__u16 slot;
	__u8 is_seen; /* set by the programs: the pod's packets do pass an uplink */
	__u8 reserved;
};

struct owner {
	char text[64];
};

/* Written by the programs. The padding keeps data that different CPUs write in different cache lines. */

/* The packets of all pods in a level or a shared limit. */
struct backlog {
	__s64 clock;
	__s64 booked;      /* all the time ever added to the clock */
	__s64 express;     /* the budget for the ACKs and thin flows that skip the queue */
	__u64 reserved[2]; /* older programs write these */
	__s64 began;       /* when a packet last found no backlog */
};

struct level {
	struct backlog backlog;
	__u64 padding1[2];
	__s64 has_service_until;
	__u64 service_slot; /* the pod that set that time */
	__u64 padding2[6];
};

/* A shaping point: one direction of one domain. */
struct point {
	struct level levels[LEVELS];

	__s64 host_bytes; /* ingress that reached no slot */
	__u64 padding1[15];

	/* Read for every packet, written once an epoch. */
	__u64 cost[LEVELS];
	__s64 due;
	__u64 padding2[12];

	/* Private to lend(). */
	struct bpf_spin_lock lock;
	__u32 reserved;
	__s64 updated;
	__s64 served[LEVELS];
	__s64 rate[LEVELS];
	__s64 use[LEVELS];
	__s64 host_seen;
	__s64 host_use;
};

/* How the backlog of a level or a shared limit is divided among its pods. */
struct fair_queue {
	/* The fluid model, which is written once an epoch. */
	__s64 served;
	__s64 updated;             /* the time of `served` */
	__s64 speed;               /* how fast `served` advances on average, where FULL_SPEED is real time */
	__s64 late_part;           /* the fraction of the rate that is kept for the late members */
	__u32 waiting[SLOTS / 32]; /* a bit for each member that may have a backlog */
	__s64 overloaded_until;    /* an overloading pod may have packets waiting */
	__s64 delayed_light;       /* clock of the light pods that wait anyway */
	__s64 last_turn;           /* the latest departure that a pod's own backlog has caused */
	__u64 is_fast;             /* its total or shared limit is at least FAST_RATE */

	struct backlog backlog; /* of a shared limit; a level's is in its point */
	__s64 light;            /* clock of all light pods */

	__s64 full_until; /* its calendar has no free time before this */

	/* Private to advance(). */
	__u64 cost;
	__u64 span;            /* over which the members' `recent_time` is measured */
	__s64 late_time;       /* the sum of the late members' `recent_time` */
	__s64 kept_time;       /* the part of that which is kept for them */
	__s64 finished_time;   /* the same sum for the members that have just finished */
	__s64 finished_weight; /* and their weight */

	__u64 light_part; /* the divisor of the rate in which `light` and `delayed_light` count; 0 before their first use */

	/* Private to advance() too. */
	__s64 late_after;  /* a member without a backlog is late if its last packet leaves after this */
	__s64 late_weight; /* of the late members */
	__s64 late_pods;   /* their number */

	__s64 reserved[54];
};

/* The departure times that a fair queue has given out: for each period, the end of its taken part. */
struct calendar {
	__s64 taken_until[PERIODS];
};

/* A pod in a fair queue. */
struct member {
	__s64 finish;       /* the value of `served` at which its backlog ends */
	__s64 light;        /* a clock in that time too, which is far ahead unless the pod is light */
	__s64 alone;        /* what the queue's clock would be without the other pods */
	__s64 departure;    /* departure time of the pod's last packet that this queue delayed */
	__s64 promised_end; /* when its backlog would end, had its share not shrunk since */
	__u32 queue_id;
	__u32 recent_time; /* the time of its packets in about the last half horizon. Older programs zero it */
};

/* The flows with one hash, while their slot has packets waiting. */
struct waiting_flow {
	__u32 queued_clock; /* what it has queued without a pause, plus what is_bulk() has forgiven in its slot */
	__u32 bulk_at;      /* when it last queued more than a burst */
	__s64 last;         /* departure of the latest delayed packet */
};

/* A connection that has received while its pod had holds. */
struct connection {
	__s64 held_until;
	__u32 key;
	__u32 reserved;
};

/* The hold of the packet that a CPU has last taken from a pod's device. */
struct noted_hold {
	__s64 held_until;
	__u32 pod;
	__u32 reserved;
};

/* A slot's latest packets that wait in fq. */
struct block {
	__u32 packets;
	__u32 first_half_end; /* the latest departure of its first half, in ticks. Older programs take it for a full block */
	__s64 end;            /* the latest departure */
	__s64 retry_at;       /* when a full block may ask for a ticket again */
};

/* The virtual queue of one slot in one direction. */
struct queue {
	__s64 limit;      /* clock of the slot's limit */
	__s64 last;       /* departure of the latest delayed packet */
	__s64 hold;       /* ingress: the latest hold of the slot's connections */
	/* Older programs write times of their own to the next three, which the slot's next packets correct. */
	__s64 drop_gap;     /* from the next early drop to the one after it */
	__s64 drop_at;      /* the next early drop, if its backlog stays long */
	__s64 service_from; /* from when its bursts count as those of a service */
	__s64 small;       /* budgets */
	__s64 level_acks;
	__s64 limit_acks;
	__s64 minimum;
	__s64 packets; /* clock of the pod's packet rate */
	__s64 latest_hold; /* ingress: that of a pod and its rules together; 0 once it has passed */
	__s64 thin_earned; /* all the bytes ever added to `thin_bytes` */
	__s64 thin_demand; /* a clock in those bytes, for the thin packets that could be bulk data */
	__u64 limit_hits; /* segments that the pod's limit or packet rate delayed or dropped; only user space reads it */
	__s64 thin_bytes; /* what its thin flows may still send ahead of its other flows */
};

/* A connection of the host, with the addresses and ports that it has on the wire. */
struct flow_key {
	struct address local;
	struct address remote;
	__be16 local_port;
	__be16 remote_port;
	__u32 protocol;
};

struct flow {
	__s64 expires;
	__s64 slow;           /* SLOT_DOWNLOADS: the budget that passes untouched */
	__s64 download_until; /* SLOT_DOWNLOADS: shaped until this time */
	__u32 slot;
	__u32 reserved;
};

struct counters {
	__u64 bytes;
	__u64 packets;
	__u64 drops;
	__u64 dropped_bytes;
	__u64 delayed;
};

struct totals {
	struct counters levels[LEVELS];
	__s64 host_bytes;    /* bytes from the wire minus bytes offered to slots */
	__s64 host_reported; /* the part of host_bytes that was added to the point */
};

#define MAP(name, map_type, key_type, value_type, entries, flags) \
	struct {                                                  \
		__uint(type, map_type);                           \
		__type(key, key_type);                            \
		__type(value, value_type);                        \
		__uint(max_entries, entries);                     \
		__uint(map_flags, flags);                         \
	} name SEC(".maps")

/* By index_of(domain, direction). */
MAP(nq_policies, BPF_MAP_TYPE_ARRAY, __u32, struct policy, DOMAINS * 2, 0);
MAP(nq_headroom, BPF_MAP_TYPE_ARRAY, __u32, struct headroom, DOMAINS * 2, 0);
MAP(nq_points, BPF_MAP_TYPE_ARRAY, __u32, struct point, DOMAINS * 2, 0);
MAP(nq_totals, BPF_MAP_TYPE_PERCPU_ARRAY, __u32, struct totals, DOMAINS * 2, 0);

/* By index_of(slot, direction). */
MAP(nq_slots, BPF_MAP_TYPE_ARRAY, __u32, struct slot, SLOTS * 2, 0);
MAP(nq_extras, BPF_MAP_TYPE_ARRAY, __u32, struct extras, SLOTS * 2, 0);
MAP(nq_queues, BPF_MAP_TYPE_ARRAY, __u32, struct queue, SLOTS * 2, 0);
MAP(nq_counters, BPF_MAP_TYPE_PERCPU_ARRAY, __u32, struct counters, SLOTS * 2, 0);
MAP(nq_shared, BPF_MAP_TYPE_ARRAY, __u32, struct shared_limit, SLOTS * 2, 0);
MAP(nq_rule_ids, BPF_MAP_TYPE_ARRAY, __u32, __u32, SLOTS * 2, 0); /* 0: no rules */
MAP(nq_weights, BPF_MAP_TYPE_ARRAY, __u32, __u32, SLOTS * 2, 0);  /* weight.h; 0 counts as UNIT_WEIGHT */

/* By slot. */
MAP(nq_marks, BPF_MAP_TYPE_ARRAY, __u32, struct mark, SLOTS, 0);

/* Only the programs use these. fluid.h and demand.h have their indices. */
MAP(nq_fair_queues, BPF_MAP_TYPE_ARRAY, __u32, struct fair_queue, LEVEL_QUEUES + SLOTS * 2, 0);
MAP(nq_calendars, BPF_MAP_TYPE_ARRAY, __u32, struct calendar, LEVEL_QUEUES + SLOTS * 2, 0);
MAP(nq_members, BPF_MAP_TYPE_ARRAY, __u32, struct member, (DOMAINS * 2 + 2) * SLOTS, 0);
MAP(nq_bursts, BPF_MAP_TYPE_ARRAY, __u32, __s64, LEVEL_QUEUES * SLOTS, 0);

/* Classification: an ifindex, an address or a cgroup id gives a slot. */
MAP(nq_uplinks, BPF_MAP_TYPE_HASH, __u32, struct uplink, 64, 0);
MAP(nq_devices, BPF_MAP_TYPE_HASH, __u32, __u32, 2048, 0);
MAP(nq_addresses, BPF_MAP_TYPE_HASH, struct address, __u32, 4096, 0);
MAP(nq_cgroups, BPF_MAP_TYPE_HASH, __u64, __u32, 4096, 0);

/* The pods' devices whose fq holds their ingress, by ifindex. The value is unused. */
MAP(nq_fq_devices, BPF_MAP_TYPE_HASH, __u32, __u32, 2048, 0);

/* Classification of the ingress that passes no pod device. Only the programs use nq_flows. */
MAP(nq_siblings, BPF_MAP_TYPE_HASH, struct address, struct sibling, 4096, 0);
MAP(nq_flows, BPF_MAP_TYPE_LRU_HASH, struct flow_key, struct flow, 65536, 0);

/* By a flow's hash: the clocks of each that the host sends, and those of any slot. Only the programs use them. */
MAP(nq_senders, BPF_MAP_TYPE_ARRAY, __u32, __s64, SENDERS, 0);
MAP(nq_waiting, BPF_MAP_TYPE_ARRAY, __u32, struct waiting_flow, SENDERS, 0);
MAP(nq_bulk_ends, BPF_MAP_TYPE_ARRAY, __u32, __s64, SENDERS, 0); /* departure of its latest full packet */

/* Only the programs use these. hold.h and crowding.h have their indices. */
MAP(nq_connections, BPF_MAP_TYPE_ARRAY, __u32, struct connection, SENDERS, 0);
MAP(nq_noted_hold, BPF_MAP_TYPE_PERCPU_ARRAY, __u32, struct noted_hold, 1, 0);
MAP(nq_blocks, BPF_MAP_TYPE_ARRAY, __u32, struct block, BLOCK_OWNERS * 2, 0);
MAP(nq_tickets, BPF_MAP_TYPE_ARRAY, __u32, __s64, DOMAINS * 2 * TICKETS, 0);
MAP(nq_pod_tickets, BPF_MAP_TYPE_ARRAY, __u32, __s64, SLOTS * TICKETS, 0);

/* Rules, by the id in nq_rule_ids. */
MAP(nq_rule_sets, BPF_MAP_TYPE_HASH, __u32, struct rule_set, SLOTS * 4, BPF_F_NO_PREALLOC);
MAP(nq_matches, BPF_MAP_TYPE_LPM_TRIE, struct match_key, __u64, 262144, BPF_F_NO_PREALLOC);

/* User space only: each slot's owner, so that a restarted daemon needs no state file. */
MAP(nq_owners, BPF_MAP_TYPE_HASH, __u32, struct owner, SLOTS, 0);

static __always_inline void *element(void *map, __u32 key)
{
	return bpf_map_lookup_elem(map, &key);
}
