/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Decide how much a pod's senders may have in flight, and divide that among its connections by need.
 *
 *     path  = the level's rate * the shortest round trip
 *     queue = the group's part of the total * the queue time
 *     bound = (path + queue) * the pod's weight / the weight of the active pods
 *
 * agent/netqos/engine/windows/level_rates.py estimates the level's rate and the group's part. The connection's extra time
 * (bound.h) is normally about 0. It lengthens the queue time, or shortens the round trip.
 *
 * Each active connection may have an equal part of the bound. But a proxy's many light connections would leave most of it
 * unused. So the *needy* connections, which use much of their windows, divide among themselves what the others leave.
 */
#pragma once

#include "census.h"

/* The state that a connection's window follows from. */
struct download {
	const struct settings *settings;
	struct level *level;
	struct pod *pod;
	struct connection *connection;
};

/* Fill in `download` apart from the connection, and return false if the device is not a receiver's. */
static __always_inline bool find_pod(const struct segment *segment, struct download *download)
{
	const struct membership *membership;

	download->pod = bpf_map_lookup_elem(&nq_pods, &segment->key.device);
	if (!download->pod)
		return false;
	membership = bpf_map_lookup_elem(&nq_groups, &segment->key.device);
	if (membership)
		download->pod->membership = *membership;
	download->settings = bpf_map_lookup_elem(&nq_settings, &download->pod->membership.group);
	if (!download->settings)
		return false;
	download->level = bpf_map_lookup_elem(&nq_level, &download->pod->membership.group);
	return download->level;
}

static __always_inline __u64 path_time(const struct download *download)
{
	return max((__s64)download->connection->round_trip + min(download->connection->extra_time, 0), 0);
}

static __always_inline __u64 queue_time(const struct download *download)
{
	return download->settings->queue_time + max(download->connection->extra_time, 0);
}

static __always_inline __u64 flight_time(const struct download *download)
{
	return path_time(download) + queue_time(download);
}

/* Return the pod's part of the bytes that arrive at `rate` in `time`. */
static __always_inline __u64 pods_part(const struct download *download, __u64 rate, __u64 time)
{
	__u32 weight = download->pod->membership.weight;

	return rate * time / MILLISECOND * weight / active(&download->level->pods, weight);
}

static __always_inline __u64 path_bytes(const struct download *download)
{
	return pods_part(download, download->settings->level_rate, path_time(download));
}

static __always_inline __u64 queue_bytes(const struct download *download)
{
	return pods_part(download, download->settings->queue_rate, queue_time(download));
}

/* Return the connection's part of its pod's `bytes`, after an ACK of `new_bytes`.
 *
 * The window of a connection that is no longer needy shrinks by half in each cycle, and not at once. So the connection
 * becomes needy again before that window slows its sender.
 */
static __always_inline __s64 part_by_need(const struct download *download, __u64 bytes, __s64 new_bytes)
{
	const struct connection *connection = download->connection;
	__s64 equal_part = bytes / active(&download->pod->connections, 1);
	__s64 light_bytes = download->pod->light_in_last_epoch * flight_time(download) >> EPOCH_SHIFT;
	__s64 needy_part = (__u64)max(bytes - light_bytes, 0) / active(&download->pod->needy_connections, 1);
	__s64 kept_bytes = connection->is_needy ? needy_part : connection->window - (new_bytes >> 1);

	return max(equal_part, min(needy_part, kept_bytes));
}
