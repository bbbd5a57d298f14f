# Removes CAP_BPF, for kernels before 5.8 and container runtimes that reject it as unknown: `components: [.../no-bpf]`.
# It includes no-ebpf. README.md describes the effect.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
components:
  - ../no-ebpf
patches:
  - target:
      kind: DaemonSet
      name: netqos
    patch: |-
      - op: test
        path: /spec/template/spec/containers/0/securityContext/capabilities/add/1
        value: BPF
      - op: remove
        path: /spec/template/spec/containers/0/securityContext/capabilities/add/1
