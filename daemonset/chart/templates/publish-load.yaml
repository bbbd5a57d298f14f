{{- if ((.Values.config).kubernetes).publishLoad }}
{{- if semverCompare "<1.30.0-0" .Capabilities.KubeVersion.Version }}
{{- fail (printf "config.kubernetes.publishLoad needs Kubernetes 1.30 or later, not %s" .Capabilities.KubeVersion.Version) }}
{{- end }}
{{- $namespace := ((.Values.config).kubernetes).loadNamespace | default .Release.Namespace }}
# RBAC cannot restrict an agent to its own Lease. The token of a pod names its node, and this policy compares the two.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: netqos-own-lease
  labels: {{- include "netqos.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    # Spares the kubelets' heartbeats.
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-node-lease]
    resourceRules:
      - apiGroups: [coordination.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [leases]
  matchConditions:
    - name: by-netqos
      expression: request.userInfo.username.matches('^system:serviceaccount:[^:]+:netqos$')
  validations:
    - expression: >-
        object.metadata.name != 'netqos-controller' && object.metadata.name in
        request.userInfo.?extra[?'authentication.kubernetes.io/node-name'].orValue([])
      message: netqosd may write only the Lease named as the node on which its pod runs
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: netqos-own-lease
  labels: {{- include "netqos.labels" . | nindent 4 }}
spec:
  policyName: netqos-own-lease
  validationActions: [Deny]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: netqos-load
  namespace: {{ $namespace }}
  labels: {{- include "netqos.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: netqos-load
  namespace: {{ $namespace }}
  labels: {{- include "netqos.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: netqos-load
subjects:
  - kind: ServiceAccount
    name: netqos
    namespace: {{ .Release.Namespace }}
{{- end }}
