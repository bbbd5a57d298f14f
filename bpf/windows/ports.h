/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Tell the host's image pulls and its control traffic from its other connections, by their ports. */
#pragma once

#include "maps.h"

/* What a connection's ports say about it. `PortKind` in agent/netqos/model/host_receivers.py explains each. */
enum port_kind { OTHER_PORT, PULL, CONTROL };

/* etcd's ports for clients and peers, the API server's and the kubelet's. */
static __always_inline bool is_control_port(__be16 port)
{
	return port == bpf_htons(2379) || port == bpf_htons(2380) || port == bpf_htons(6443) || port == bpf_htons(10250);
}

static __always_inline enum port_kind port_kind_of(const struct connection_key *key)
{
	if (is_control_port(key->pod_port) || is_control_port(key->peer_port) || key->pod_port == bpf_htons(22))
		return CONTROL;
	/* netqos.model.host_ingress has the same ports. */
	if (key->peer_port == bpf_htons(80) || key->peer_port == bpf_htons(443) || key->peer_port == bpf_htons(5000))
		return PULL;
	return OTHER_PORT;
}
