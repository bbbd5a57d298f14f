{{- /*
Create the NodeSLO CRD only in a cluster that has none.

It is not in crds/, which Helm 4 applies over an existing CRD. It is a hook, so that it never belongs to the release: no
upgrade, rollback or uninstall changes or deletes it, even after Koordinator has taken it over.

Without a cluster (helm template) every lookup is empty. The lookup of kube-system tells that apart from a missing CRD.
*/ -}}
{{- if and (include "netqos.unlessFalse" .Values.createCRD) (lookup "v1" "Namespace" "" "kube-system") }}
{{- $crd := .Files.Get "crd-nodeslo.yaml" | fromYaml }}
{{- if not (lookup $crd.apiVersion $crd.kind "" $crd.metadata.name) }}
{{- $_ := set $crd.metadata "annotations" (dict "helm.sh/hook" "pre-install") }}
{{ toYaml $crd }}
{{- end }}
{{- end }}
