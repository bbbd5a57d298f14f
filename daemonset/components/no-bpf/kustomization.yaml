# Removes CAP_BPF, for kernels before 5.8 and container runtimes that reject it as unknown: `components: [.../no-bpf]`.
# README.md describes the effect.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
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
