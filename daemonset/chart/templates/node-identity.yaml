{{- if .Values.nodeIdentity }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: netqos-node
  labels: {{- include "netqos.labels" . | nindent 4 }}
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
  labels: {{- include "netqos.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: netqos-node
subjects:
  - apiGroup: rbac.authorization.k8s.io
    kind: Group
    name: system:nodes
{{- end }}
