{{- if .Values.openshift }}
apiVersion: security.openshift.io/v1
kind: SecurityContextConstraints
metadata:
  name: netqos
  labels:
    app.kubernetes.io/name: netqos
    app.kubernetes.io/part-of: netqos
priority: 0
allowHostNetwork: true
allowHostPorts: true
allowHostDirVolumePlugin: true
allowHostIPC: false
allowHostPID: false
allowPrivilegedContainer: false
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
requiredDropCapabilities: [ALL]
defaultAddCapabilities: []
allowedCapabilities: {{ include "netqos.capabilities" . }}
fsGroup:
  type: RunAsAny
runAsUser:
  type: RunAsAny
supplementalGroups:
  type: RunAsAny
seLinuxContext:
  type: RunAsAny
seccompProfiles: [{{ (.Values.seccompProfile).type | default "RuntimeDefault" | eq "RuntimeDefault" | ternary "runtime/default" "'*'" }}]
volumes: [configMap, hostPath, projected]
users: []
groups: []
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: netqos-scc
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: netqos
    app.kubernetes.io/part-of: netqos
rules:
  - apiGroups: [security.openshift.io]
    resources: [securitycontextconstraints]
    resourceNames: [netqos]
    verbs: [use]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: netqos-scc
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: netqos
    app.kubernetes.io/part-of: netqos
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: netqos-scc
subjects:
  - kind: ServiceAccount
    name: netqos
    namespace: {{ .Release.Namespace }}
{{- end }}
