{{- /* Wraps the plain files of daemonset/monitoring. */ -}}
{{- $monitoring := .Values.monitoring | default dict }}
{{- $labels := merge (dict) ($monitoring.labels | default dict) (include "netqos.labels" . | fromYaml) }}
{{- if $monitoring.podMonitor }}
{{- if .Values.metricsLocal }}
{{- fail "monitoring.podMonitor cannot scrape agents that answer only clients on their node; remove metricsLocal=true, or set metricsLocal=false" }}
{{- end }}
{{- range .Files.Get "monitoring/podmonitors.yaml" | splitList "\n---\n" }}
{{- $monitor := fromYaml . }}
{{- if or (eq $monitor.metadata.name "netqos") ($.Values.controller).enabled }}
{{- $_ := merge $monitor.metadata (dict "namespace" $.Release.Namespace "labels" $labels) }}
---
{{ toYaml $monitor }}
{{- end }}
{{- end }}
{{- end }}
{{- if $monitoring.rules }}
{{- $rules := .Files.Get "monitoring/rules.yaml" | fromYaml }}
{{- $disabled := $monitoring.disabledAlerts | default list }}
{{- if not $monitoring.throttlingAlert }}{{ $disabled = append $disabled "NetqosPodThrottled" }}{{ end }}
{{- $known := list }}
{{- range $group := $rules.groups }}
{{- $kept := list }}
{{- range $group.rules }}
{{- if .alert }}
{{- $known = append $known .alert }}
{{- $_ := set .annotations "runbook_url" (printf "%s#%s" ($monitoring.runbookUrl | default "docs/alerts.md") (lower .alert)) }}
{{- end }}
{{- /* The chart knows that a controller is expected, and needs no kube-state-metrics. */}}
{{- if and (eq (toString .alert) "NetqosControllerDown") ($.Values.controller).enabled }}
{{- $_ := set . "expr" "absent(netqos_controller_leader == 1)" }}
{{- end }}
{{- if not (has .alert $disabled) }}{{ $kept = append $kept . }}{{ end }}
{{- end }}
{{- $_ := set $group "rules" $kept }}
{{- end }}
{{- range $disabled }}
{{- if not (has . $known) }}{{ fail (printf "monitoring.disabledAlerts: %q is not an alert; allowed: %s" . (join ", " $known)) }}{{ end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: netqos
  namespace: {{ .Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
spec: {{- toYaml $rules | nindent 2 }}
{{- end }}
{{- if $monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: netqos-dashboard
  namespace: {{ .Release.Namespace }}
  labels: {{- merge (dict) $labels (dict "grafana_dashboard" "1") | toYaml | nindent 4 }}
data:
  netqos.json: {{ .Files.Get "monitoring/dashboard.json" | quote }}
{{- end }}
