# Chart values for a cluster that runs Koordinator (docs/install/koordinator.md). Each node's NodeSLO decides whether
# the levels are on, and each pod's QoS class decides its level.
createCRD: false
config:
  node:
    # An observing node would shape nothing, whatever its NodeSLO says.
    mode: enforce
    # Keep image pulls from slowing the pods, once the levels are on.
    hostIngress: auto
  policy:
    # The levels stay off until the NodeSLO switches them on.
    enable: false
    # A Job's pod gets the level of its QoS class, like any other pod.
    batchPods: []
    namespaces:
      # Keep the rights that kube-system has without an entry.
      - match: [kube-system]
        minimum: true
        dscp: [0-63]
      # The QoS class SYSTEM gives L0 in every namespace.
      - match: ["*"]
        levels: [l0, l1, l2]
