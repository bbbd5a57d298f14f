# Configuration of netqosd: every key.
#
# Lines that are not commented out state the defaults; deleting them changes nothing. Lines that begin with "#" right
# before a key are examples of what is not set by default. Files in conf.d beside this one are read after it, in the
# order of their names: maps merge key by key, the lists of workloads join, any other value of a later file wins.
#
# Bandwidths are bits per second: 500k, 10M, 1.5G. 10Mbit, 10 Mbit/s and 10Mbps mean 10M; 10m and 10mbps are refused as
# ambiguous. Directions are seen from the pod or the node:
# tx and egress is what it sends, rx and ingress what it receives.
#
# `netqosd --check-config --config /etc/netqos/netqos.yaml` reports every problem with its line. The running daemon
# takes a changed file at once; while a file is wrong, it keeps the last good one.

node:
  # The node's name. Default: the variable NODE_NAME, else the host name in lower case.
  #name: worker-1

  # The interfaces that carry the node's traffic, by name or by a pattern such as "eth*". Default: the devices of the
  # IPv4 and IPv6 default routes, in the main table and in every table that an `ip rule` selects.
  # An uplink may have a total of its own; those without share what the others leave of the node's.
  #uplinks:
  #  - eth0
  #  - name: eth1
  #    bandwidth: {tx: 25G, rx: 25G}

  # The node's total. The Node's annotation node.koordinator.sh/network-bandwidth and the NodeSLO come before it, and
  # where Kubernetes is on, the link's speed too. Without any of these nothing is shaped by level.
  # `auto` follows what the path behind the uplink carries, from whatever says the total: `bandwidth: auto`, or of one
  # direction `{tx: auto, rx: 10G}`; `auto 10G` says where to start if nothing else does. It does nothing for a total
  # that several uplinks share; give them totals of their own, which should add up to the node's.
  #bandwidth: {tx: 10G, rx: 10G}

  # Accept a total under 10M. It is usually a slip of the unit, and the node has to live under it.
  allowSmallTotal: false

# Who is promised what. A NodeSLO beats it value by value.
policy:
  # Network QoS by level. Limits of single pods and workloads hold without it. Default: off.
  #enable: true

  # Guarantee (Min) and ceiling (Max) of the levels, in bits per second (3G) or as percentages of the total (30%); both
  # may be mixed. Every level is guaranteed at least 1%. The levels are active only with `enable: true`.
  # Default: 40, 30 and 30 percent guaranteed, ceilings of 100 percent. L0 is guaranteed all that L1 and L2 leave; a
  # guarantee that is asked for it must not be more than that. A ceiling of 0 is no ceiling, as one that is left out;
  # 0% is refused. Amounts that do not fit under node.bandwidth, or percentages that do not fit together, are refused.
  #levels:
  #  l0: {txMin: 40%, txMax: 100%, rxMin: 40%, rxMax: 100%}
  #  l1: {txMin: 30%, txMax: 100%, rxMin: 30%, rxMax: 100%}
  #  l2: {txMin: 30%, txMax: 80%, rxMin: 30%, rxMax: 80%}

  # Instead of levels: the shape of the early proposal, as a NodeSLO has it. Whole numbers are Mbit/s.
  #networkQOSStrategy:
  #  enable: true
  #  nodeBandwidthLimit:
  #    hw: {tx: 10000, rx: 10000}
  #    l1: {tx: 10000, rx: 10000, txMin: 3000, rxMin: 3000}
  #    l2: {tx: 8000, rx: 8000, txMin: 3000, rxMin: 3000}

  # Instead of levels: Koordinator's shape, as a NodeSLO has it. Whole numbers are percentages of the total.
  #resourceQOSStrategy:
  #  lsClass:
  #    networkQOS: {enable: true, ingressRequest: 30, ingressLimit: 100, egressRequest: 30, egressLimit: 100}
  #  beClass:
  #    networkQOS: {enable: true, ingressRequest: 30, ingressLimit: 80, egressRequest: 30, egressLimit: 80}
  #systemStrategy:
  #  totalNetworkBandwidth: 10G

  # Static and critical pods (system-node-critical, system-cluster-critical) of these namespaces are L0.
  systemNamespaces: [kube-system]
  systemPods: true

  # What a namespace (a workload's name) may use; the first match wins. Default: every level everywhere; minima, and
  # DSCP of 40 and more, in the systemNamespaces only.
  #namespaces:
  #  - match: ["prod-*", web]
  #    levels: [l0, l1, l2]
  #    minimum: true
  #    dscp: [0-63]
  #  - match: ["*"]
  #    levels: [l1, l2]
  #    minimum: false
  #    dscp: [0-39]

# Changes the table from the label koordinator.sh/qosClass to levels: SYSTEM: l0, LSE, LSR and LS: l1, BE: l2.
#classes: {LS: l0}

# What is treated as a pod, without Kubernetes or beside it. Its packets are known by its own addresses, its cgroup or
# its systemd unit: one of the three.
#workloads:
#  - name: web
#    match: {addresses: [10.88.0.10, "fd00:88::10"]}
#    level: l0
#    limits: {egress: 10M, ingress: 20M}
#  - name: backup
#    match: {unit: backup.service}
#    level: l2
#    # Rules for a part of its traffic, as in the annotation koordinator.sh/qos-config; the first match wins.
#    rules:
#      egress:
#        - matchs: [{type: ip, expr: "10.0.0.0/8, fd00::/8"}, {type: port, expr: "=443", proto: tcp}]
#          actions: [{action: bandwidth_max, value: 200M}, {action: dscp, value: af11}]
#      ingress: []
#  - name: mail
#    match: {cgroup: /system.slice/postfix.service}

# The backends in their order of use; a NodeSLO's netQOSPolicy overrides them. See netqosd --list-backends.
backends: [tc]

# Options of the backends, by name.
#backendOptions:
#  tc:
#    queue: {target: 20ms}               # how much of its rate a queue holds; or fq_codel, {kind: fq_codel, target: 5ms}
#    takeover: [tbf]                     # kinds of foreign root qdiscs that may be replaced; default: none
#  terway:
#    folder: /var/lib/terway/qos         # where terway-qos reads its files

# The fast loop, which moves L0's ceiling with the traffic.
loop:
  interval: 50ms                         # between two looks at the traffic, 5ms to 10s
  contendedInterval: 20ms                # the same while the levels compete
  enter: 95%                             # contention begins at this share of the total,
  enterBacklogged: 90%                   # or at this one while packets wait,
  leave: 85%                             # and ends under this one,
  hold: 1s                               # held for this time

# The API server as a source.
kubernetes:
  enable: auto                           # true, false, or auto: inside a cluster
  #kubeconfig: /etc/kubernetes/kubelet.conf  # needs daemonset/components/node-identity; default: the pod's service account
  annotations: true                      # take kubernetes.io/egress-bandwidth and kubernetes.io/ingress-bandwidth
  doubleLimits: false                    # also where the CNI's own limiter (a tbf of its bandwidth plugin, Cilium) holds them
  kubelet: false                         # ask the kubelet for pods too: true, false, or auto: while the server is away
  publishStatus: false                   # write the annotation netqos.koordinator.sh/status to the Node

paths:
  net: /var/run/koordinator/net          # the folder of the files node and pods
  socket: /run/netqos/netqosd.sock       # the status socket
  state: /var/lib/netqos                 # what survives a restart
  cgroup: /sys/fs/cgroup                 # where the cgroup tree is mounted

# Prometheus metrics, /healthz and /readyz over HTTP; null switches them off.
metrics:
  listen: "127.0.0.1:9469"

# The log, on standard error.
log:
  level: info                            # debug, info, warning or error
  format: auto                           # text, json, or auto: text on a terminal, else JSON lines

# What SIGTERM leaves: keep the shaping, or restore the node as it was.
onExit: keep
