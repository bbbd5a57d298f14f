{{- if and ((.Values.config).kubernetes).publishStatus (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
{{- /* Under a name of its own, because Helm refuses to take over a copy that was applied with kubectl. */}}
{{ .Files.Get "own-node.yaml" | replace "netqos-own-node" "netqos-node-status" }}
{{- end }}
