# Removes CAP_PERFMON and the host's BPF file system, so that every node runs tc: `components: [.../no-ebpf]`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: DaemonSet
      name: netqos
    patch: |-
      - op: test
        path: /spec/template/spec/containers/0/securityContext/capabilities/add/2
        value: PERFMON
      - op: remove
        path: /spec/template/spec/containers/0/securityContext/capabilities/add/2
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
          spec:
            containers:
              - name: netqosd
                env:
                  - {name: NETQOS_EBPF_PIN_PATH, $patch: delete}
                volumeMounts:
                  - {mountPath: /run/bpffs, $patch: delete}
            volumes:
              - {name: bpffs, $patch: delete}
