# Adds CAP_SYS_RESOURCE, which the ebpf backend needs before Linux 5.11: `components: [.../memlock]`. BPF maps count
# against RLIMIT_MEMLOCK there, and netqosd then lifts that limit.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: DaemonSet
      name: netqos
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/securityContext/capabilities/add/-
        value: SYS_RESOURCE
