{{- if and (include "netqos.unlessFalse" .Values.resourceQuota) (hasPrefix "system-" (toString .Values.priorityClassName)) }}
# GKE admits pods of a system priority class outside kube-system only in a namespace with a quota scoped to that class.
# It has no `hard`, so it limits nothing.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: netqos
  namespace: {{ .Release.Namespace }}
  labels: {{- include "netqos.labels" . | nindent 4 }}
spec:
  scopeSelector:
    matchExpressions:
      - scopeName: PriorityClass
        operator: In
        values: [{{ .Values.priorityClassName }}]
{{- end }}
