apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: netqos-node
  labels:
    app.kubernetes.io/name: netqos
    app.kubernetes.io/part-of: netqos
rules:
  - apiGroups: [slo.koordinator.sh]
    resources: [nodeslos]
    verbs: [list, watch]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: netqos-node
  labels:
    app.kubernetes.io/name: netqos
    app.kubernetes.io/part-of: netqos
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: netqos-node
subjects:
  - apiGroup: rbac.authorization.k8s.io
    kind: Group
    name: system:nodes
