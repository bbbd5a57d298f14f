# For OpenShift and similar clusters: the plain overlay, plus minimal SecurityContextConstraints, permission for the
# service account to use them, and an SELinux type that may access host directories.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../plain
  - scc.yaml
patches:
  - target:
      kind: Namespace
      name: netqos-system
    patch: |-
      apiVersion: v1
      kind: Namespace
      metadata:
        name: netqos-system
        labels:
          pod-security.kubernetes.io/audit: privileged
          pod-security.kubernetes.io/warn: privileged
          security.openshift.io/scc.podSecurityLabelSync: "false"
        annotations:
          openshift.io/node-selector: ""
  - target:
      kind: DaemonSet
      name: netqos
    patch: |-
      apiVersion: apps/v1
      kind: DaemonSet
      metadata:
        name: netqos
      spec:
        template:
          metadata:
            annotations:
              openshift.io/required-scc: netqos
          spec:
            containers:
              - name: netqosd
                securityContext:
                  seLinuxOptions:
                    type: spc_t
