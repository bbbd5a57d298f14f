# GKE admits system-node-critical pods outside kube-system only in a namespace with a quota scoped to that class.
# It has no `hard`, so it limits nothing.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: netqos
spec:
  scopeSelector:
    matchExpressions:
      - scopeName: PriorityClass
        operator: In
        values: [system-node-critical]
