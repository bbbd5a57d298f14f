apiVersion: v1
kind: Namespace
metadata:
  name: netqos-system
  labels:
    # Required for hostNetwork, hostPath volumes, NET_ADMIN and BPF; the container is not privileged.
    pod-security.kubernetes.io/enforce: privileged
