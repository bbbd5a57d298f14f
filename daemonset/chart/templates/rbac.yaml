apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: netqos
  labels: {{- include "netqos.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  - apiGroups: [slo.koordinator.sh]
    resources: [nodeslos]
    verbs: [list, watch]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
  {{- if ((.Values.config).kubernetes).publishStatus }}
  - apiGroups: [""]
    resources: [nodes]
    verbs: [patch]
  {{- end }}
  {{- if ne (toString (((.Values.config).kubernetes).kubelet | default false)) "false" }}
  - apiGroups: [""]
    resources: [nodes/pods]
    verbs: [get]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: netqos
  labels: {{- include "netqos.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: netqos
subjects:
  - kind: ServiceAccount
    name: netqos
    namespace: {{ .Release.Namespace }}
