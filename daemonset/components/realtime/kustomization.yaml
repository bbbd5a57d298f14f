# Adds CAP_SYS_NICE: `components: [.../realtime]`. netqosd then uses real-time scheduling (SCHED_RR), which keeps the
# control loop on time when all CPUs are busy.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: DaemonSet
      name: netqos
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/securityContext/capabilities/add/-
        value: SYS_NICE
