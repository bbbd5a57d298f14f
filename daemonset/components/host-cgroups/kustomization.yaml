# Runs netqosd in the host's cgroup namespace: `components: [.../host-cgroups]`. Container runtimes allow that only for
# privileged containers. netqosd can then also classify systemd units (sshd, kubelet, the container runtime, `workloads`
# by unit) and Guaranteed host-network pods. README.md compares the variants.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: DaemonSet
      name: netqos
    patch: |-
      - op: replace
        path: /spec/template/spec/containers/0/securityContext
        value:
          runAsUser: 0
          runAsGroup: 0
          privileged: true
          readOnlyRootFilesystem: true
