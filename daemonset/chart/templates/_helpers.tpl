{{- define "netqos.labels" -}}
app.kubernetes.io/name: netqos
app.kubernetes.io/part-of: netqos
{{- end -}}

{{- /* A flag that defaults to true. `helm upgrade --reuse-values` leaves values unset that the earlier chart lacked. */ -}}
{{- define "netqos.unlessFalse" -}}
{{- if ne (toString .) "false" }}true{{ end -}}
{{- end -}}

{{- /* A word that may be on or off, which YAML reads as true and false. */ -}}
{{- define "netqos.switch" -}}
{{- if kindIs "bool" . }}{{ ternary "on" "off" . }}{{ else }}{{ . }}{{ end -}}
{{- end -}}

{{- /* The tag of a published chart has a digest of its own, which `image.digest` replaces. */ -}}
{{- define "netqos.image" -}}
{{- $tag := .Values.image.tag | default .Chart.AppVersion -}}
{{- with .Values.image.digest }}{{ $tag = printf "%s@%s" (splitList "@" $tag | first) . }}{{ end -}}
"{{ .Values.image.repository }}:{{ $tag }}"
{{- end -}}

{{- /* The sorted label keys that policy.batchPods names, as a JSON list. */ -}}
{{- define "netqos.batchLabels" -}}
{{- $keys := list -}}
{{- range (include "netqos.config" . | fromYaml).policy.batchPods -}}
  {{- $keys = concat $keys (keys (.matchLabels | default dict)) -}}
  {{- range .matchExpressions }}{{ $keys = append $keys .key }}{{ end -}}
{{- end -}}
{{- uniq $keys | sortAlpha | toJson -}}
{{- end -}}

{{- /* A map with its values as strings: `--set nodeSelector.gpu=true` gives a boolean, which the API server rejects. */ -}}
{{- define "netqos.strings" -}}
{{- $strings := dict -}}
{{- range $key, $value := . -}}
{{- if not (kindIs "invalid" $value) }}{{ $_ := set $strings $key (ternary $value (toJson $value) (kindIs "string" $value)) }}{{ end -}}
{{- end -}}
{{- toYaml $strings -}}
{{- end -}}

{{- /* The default is here and not in values.yaml, so that `helm upgrade --reuse-values` gets it too. */ -}}
{{- define "netqos.affinity" -}}
{{- if kindIs "map" .Values.affinity -}}
{{- toYaml .Values.affinity -}}
{{- else -}}
nodeAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    nodeSelectorTerms:
      - matchExpressions:
          - {key: eks.amazonaws.com/compute-type, operator: NotIn, values: [fargate]}
          - {key: type, operator: NotIn, values: [virtual-kubelet]}
{{- end -}}
{{- end -}}

{{- define "netqos.capabilities" -}}
[NET_ADMIN{{ if include "netqos.unlessFalse" .Values.bpf }}, BPF{{ end }}
{{- if include "netqos.ebpf" . }}, PERFMON{{ end }}
{{- if include "netqos.podNamespaces" . }}, SYS_ADMIN{{ end }}
{{- if .Values.memlock }}, SYS_RESOURCE{{ end }}
{{- if .Values.realtime }}, SYS_NICE{{ end }}]
{{- end -}}

{{- /* Not empty if the ebpf backend gets its capabilities and mounts: `requested` by the values, or for `auto`. */ -}}
{{- define "netqos.ebpf" -}}
{{- $backends := (.Values.config).backends | default (list "auto") -}}
{{- if or .Values.ebpf (has "ebpf" $backends) -}}
{{- if not (include "netqos.unlessFalse" .Values.bpf) }}{{ fail "the ebpf backend needs CAP_BPF: remove bpf=false, or use the tc backend" }}{{ end -}}
requested
{{- else if and (has "auto" $backends) (include "netqos.unlessFalse" .Values.ebpf) (include "netqos.unlessFalse" .Values.bpf) -}}
auto
{{- end -}}
{{- end -}}

{{- /* Fails on settings of the ebpf backend that netqosd would reject, or that would lose its pins with the pod. */ -}}
{{- define "netqos.checkEbpf" -}}
{{- $backends := (.Values.config).backends | default list -}}
{{- $shapers := list -}}
{{- range list "auto" "tc" "ebpf" }}{{ if has . $backends }}{{ $shapers = append $shapers . }}{{ end }}{{ end -}}
{{- if gt (len $shapers) 1 -}}
{{- fail (printf "config.backends: %s together would shape every packet twice; list only the backend to use (to switch, see docs/ebpf.md)" (join " and " $shapers)) -}}
{{- end -}}
{{- /* Under auto, a pin path may be an unused leftover. If it is used, netqosd reports ebpf-no-bpffs. */ -}}
{{- $isRequested := eq (include "netqos.ebpf" .) "requested" -}}
{{- $paths := dict "config.backendOptions.ebpf.pinPath" (((.Values.config).backendOptions).ebpf).pinPath -}}
{{- range .Values.env -}}
{{- if eq .name "NETQOS_EBPF_PIN_PATH" }}{{ $_ := set $paths "env NETQOS_EBPF_PIN_PATH" .value }}{{ end -}}
{{- end -}}
{{- range $key, $path := $paths -}}
{{- if and $path $isRequested (not (hasPrefix "/run/bpffs/" (clean (toString $path)))) -}}
{{- fail (printf "%s: %v is not below /run/bpffs, where the pod mounts the host's /sys/fs/bpf, so no pin would survive a restart; remove it, or name a folder such as /run/bpffs/netqos" $key $path) -}}
{{- end -}}
{{- if and $path $isRequested (contains "." (clean (toString $path))) -}}
{{- fail (printf "%s: %v has a dot in a name, which bpffs forbids; name a folder such as /run/bpffs/netqos" $key $path) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "netqos.podNamespaces" -}}
{{- if include "netqos.ebpf" . }}{{ (((.Values.config).backendOptions).ebpf).podNamespaces | default "" }}{{ end -}}
{{- end -}}

{{- /* The terway backend's folder; empty if `hostFolders` already mounts it. */ -}}
{{- define "netqos.terwayFolder" -}}
{{- $options := ((.Values.config).backendOptions).terway | default dict -}}
{{- $folder := $options.folder | default "/var/lib/terway/qos" | clean -}}
{{- range .Values.hostFolders -}}
{{- if hasPrefix (printf "%s/" (clean .path)) (printf "%s/" $folder) }}{{ $folder = "" }}{{ end -}}
{{- end -}}
{{- $folder -}}
{{- end -}}

{{/* The values of an older release lack the key. */}}
{{- define "netqos.cniResults" -}}
{{- if hasKey .Values "cniResults" }}{{ .Values.cniResults }}{{ else }}/var/lib/cni/results{{ end -}}
{{- end -}}

{{- define "netqos.configItems" -}}
- key: netqos.yaml
  path: netqos.yaml
- key: defaults.yaml
  path: conf.d/defaults.yaml
- key: values.yaml
  path: conf.d/values.yaml
{{- end -}}

{{- /* "true" if /metrics answers only clients on the node. */ -}}
{{- define "netqos.metricsLocal" -}}
{{- $monitoring := .Values.monitoring | default dict -}}
{{- if kindIs "bool" .Values.metricsLocal }}{{ .Values.metricsLocal }}
{{- else }}{{ not (or $monitoring.podMonitor $monitoring.rules $monitoring.dashboard) }}{{ end -}}
{{- end -}}

{{- define "netqos.controllerLabels" -}}
app.kubernetes.io/name: netqos-controller
app.kubernetes.io/part-of: netqos
{{- end -}}

{{- /* Meets the restricted Pod Security Standard. OpenShift assigns the user itself. */ -}}
{{- define "netqos.unprivileged" -}}
runAsNonRoot: true
{{- if not .Values.openshift }}
runAsUser: 65532
{{- end }}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
seccompProfile:
  type: RuntimeDefault
{{- end -}}

{{- /* Fails if the levels' amounts contradict each other, which a JSON schema cannot express. */ -}}
{{- define "netqos.checkLevels" -}}
{{- $scales := dict "" 1 "%" 1 "m" 1e-3 "k" 1e3 "K" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 -}}
{{- range $direction := list "tx" "rx" -}}
{{- $guaranteed := 0.0 -}}
{{- $percent := dict "l0" 0.0 "l1" 30.0 "l2" 30.0 -}}
{{- $isRelative := true -}}
{{- range $name, $level := (($.Values.config).policy).levels -}}
{{- $amounts := dict -}}
{{- range $bound := list "Min" "Max" -}}
{{- $text := get ($level | default dict) (print $direction $bound) | toJson | trimAll "\"" -}}
{{- $number := regexFind "^[+]?[0-9.]+([eE][+-]?[0-9]+)?" $text -}}
{{- $unit := trimPrefix $number $text -}}
{{- if contains "b" (lower $unit) }}{{ $unit = $unit | lower | trim | splitList "b" | first | title }}{{ end -}}
{{- $value := mulf (float64 $number) (get $scales $unit | default 0) -}}
{{- $_ := set $amounts $bound (dict "text" $text "value" $value "isPercent" (eq $unit "%")) -}}
{{- end -}}
{{- $low := $amounts.Min -}}
{{- $high := $amounts.Max -}}
{{- if and (eq $low.isPercent $high.isPercent) (gt $high.value 0.0) (gt $low.value $high.value) -}}
{{- fail (printf "config.policy.levels.%s: %sMin (%s) is over %sMax (%s); lower it, or raise the maximum" $name $direction $low.text $direction $high.text) -}}
{{- end -}}
{{- if $low.isPercent }}{{ $_ := set $percent (lower $name) $low.value -}}
{{- else if $high.isPercent }}{{ $_ := set $percent (lower $name) (minf $high.value (get $percent (lower $name))) -}}
{{- end -}}
{{- range $amounts }}{{ if not (or .isPercent (has .text (list "" "null"))) }}{{ $isRelative = false }}{{ end }}{{ end -}}
{{- if and $low.isPercent (ne (lower $name) "l0") }}{{ $guaranteed = addf $guaranteed $low.value }}{{ end -}}
{{- end -}}
{{- if gt $guaranteed 99.0 -}}
{{- fail (printf "config.policy.levels: the %sMin of l1 and l2 add up to %v%%; allowed: 99%%, which leaves l0 1%%" $direction $guaranteed) -}}
{{- end -}}
{{- $left := maxf 1 (subf 100 $percent.l1 $percent.l2) -}}
{{- if and $isRelative (gt $percent.l0 $left) -}}
{{- fail (printf "config.policy.levels.l0: %sMin is %v%%, but l1 and l2 leave %v%%; lower their %sMin, which defaults to 30%%" $direction $percent.l0 $left $direction) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* Fails if the loop's intervals or thresholds, with their defaults, are out of order. */ -}}
{{- define "netqos.checkLoop" -}}
{{- $scales := dict "%" 1 "ms" 1 "s" 1e3 "m" 6e4 "h" 36e5 "d" 864e5 -}}
{{- $texts := dict -}}
{{- $values := dict -}}
{{- range $key, $default := dict "interval" "50ms" "contendedInterval" "20ms" "enter" "95%" "enterBacklogged" "90%" "leave" "85%" -}}
{{- $text := get (($.Values.config).loop | default dict) $key | default $default | toString -}}
{{- $value := 0.0 -}}
{{- range regexFindAll "[0-9.]+[a-z%]+" $text -1 -}}
{{- $value = addf $value (mulf (regexFind "[0-9.]+" .) (get $scales (regexFind "[a-z%]+" .))) -}}
{{- end -}}
{{- $_ := set $texts $key (printf "%s (%s)" $key $text) -}}
{{- $_ = set $values $key $value -}}
{{- end -}}
{{- range $low, $high := dict "contendedInterval" "interval" "enterBacklogged" "enter" -}}
{{- if gt (get $values $low) (get $values $high) -}}
{{- fail (printf "config.loop: %s is over %s; lower it, or raise %s" (get $texts $low) (get $texts $high) $high) -}}
{{- end -}}
{{- end -}}
{{- if ge $values.leave $values.enterBacklogged -}}
{{- fail (printf "config.loop: %s is not under %s; lower it, or raise enterBacklogged" $texts.leave $texts.enterBacklogged) -}}
{{- end -}}
{{- end -}}
