{{- /*
Name the cluster's CNI if it hands incoming packets to the pods past their host-side devices. Without a cluster, `lookup`
finds nothing.

Cilium uses eBPF host routing unless it is switched off, kube-proxy stays, or iptables masquerades. netkit needs it.
*/ -}}
{{- define "netqos.redirectingCni" -}}
{{- range list "kube-system" "cilium" -}}
  {{- with (lookup "v1" "ConfigMap" . "cilium-config").data -}}
    {{- $masquerades := or (eq (get . "enable-ipv4-masquerade") "true") (and (eq (get . "enable-ipv6") "true") (eq (get . "enable-ipv6-masquerade") "true")) -}}
    {{- $usesIptables := and $masquerades (ne (get . "enable-bpf-masquerade") "true") -}}
    {{- $replacesKubeProxy := has (get . "kube-proxy-replacement") (list "true" "strict") -}}
    {{- if and $replacesKubeProxy (not $usesIptables) (ne (get . "enable-host-legacy-routing") "true") -}}
Cilium's eBPF host routing
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if .Capabilities.APIVersions.Has "crd.projectcalico.org/v1/FelixConfiguration" -}}
  {{- with (lookup "crd.projectcalico.org/v1" "FelixConfiguration" "" "default").spec -}}
    {{- if and .bpfEnabled (ne (toString .bpfRedirectToPeer) "Disabled") -}}
Calico's eBPF mode
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}
