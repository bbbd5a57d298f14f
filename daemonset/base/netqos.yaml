# Defaults for every node. A NodeSLO overrides individual values. systemd/netqos.yaml lists every key.
# Running daemons reload a change once the kubelet has updated the volume, within about two minutes.

# Shaping by level is off until this setting or the node's NodeSLO enables it. Pod limits apply regardless.
#policy:
#  enable: true

# Track the bottleneck bandwidth behind the uplink. Uplinks that share one capacity are not tracked: give each its
# own in node.uplinks. If the device reports no link speed, add an upper bound: auto 10G.
#node:
#  bandwidth: auto
#  # Recommended: shape the host's downloads from the ports 80, 443 and 5000, such as image pulls, in L1.
#  hostIngress: auto

kubernetes:
  enable: true
