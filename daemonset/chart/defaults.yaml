# The chart's defaults for `config`. daemonset/quickstart.yaml explains them.
node:
  mode: observe
  hostIngress: auto
policy:
  enable: true
  batchPods:
    - matchExpressions: [{key: job-name, operator: Exists}]
  namespaces:
    # The chart replaces these names with policy.systemNamespaces and the release's namespace.
    - {match: [kube-system, netqos-system], defaultLevel: l1, minimum: true, dscp: [0-63]}
    - {match: ["*"], defaultLevel: l1}
