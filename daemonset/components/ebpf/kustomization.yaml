# Grants CAP_PERFMON and the host's BPF file system, for the ebpf backend: `components: [.../ebpf]`.
# It does not select the backend; overlays/ebpf does both.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: DaemonSet
      name: netqos
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/securityContext/capabilities/add/-
        value: PERFMON
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: NETQOS_EBPF_PIN_PATH, value: /run/bpffs/netqos}
      # Not at /sys/fs/bpf, where the runtimes' AppArmor profiles deny writes.
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: bpffs, mountPath: /run/bpffs}
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: bpffs, hostPath: {path: /sys/fs/bpf, type: Directory}}
