# The defaults give the same objects as daemonset/overlays/plain.

image:
  repository: netqos
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Settings of netqosd that are merged over its defaults; systemd/netqos.yaml shows every key.
config: {}
#  policy:
#    enable: true
#  kubernetes:
#    publishStatus: true   # adds the right to patch nodes
#    kubelet: auto         # adds the right to get nodes/pods: pods of the kubelet while the API server is away

# What the daemon is given of its node. Measured: 72 MiB with 500 pods (python -m tests.bench kube-latency); with three
# workloads 1.1 % of a core idle, 2.3 % in contention (python -m tests.bench loop-cost); the rest is for pods that come
# and go. No limit of CPU, for a throttled control loop comes late when it matters.
resources:
  requests:
    cpu: 100m
    memory: 80Mi
  limits:
    memory: 256Mi

priorityClassName: system-node-critical
nodeSelector:
  kubernetes.io/os: linux
tolerations:
  - operator: Exists
maxUnavailable: 10%
podAnnotations: {}
podLabels: {}
# Environment variables, beside NODE_NAME, POD_IP and NETQOS_METRICS_LISTEN.
env: []
# Folders of the host that a backend needs, such as terway's: [{name: terway, path: /var/lib/terway/qos}].
hostFolders: []

# The port of metrics and probes, on the pod's address; it beats `config.metrics.listen`, which must not be null.
metricsPort: 9469
# Metrics have the names of pods in them. True: on the node's loopback, where the kubelet's probes reach them, and
# Prometheus does not.
metricsLocal: false

# True: CAP_SYS_NICE, with which netqosd goes before all ordinary programs of the node, as long as it computes little.
# Without it the loop comes tens of milliseconds late while the node's processors are all busy.
realtime: false

# Before the chart is removed, its pods put their nodes back as they were. Where that takes longer than this, removing
# fails and says which way out there is. Off: the nodes keep their shaping until they are rebooted.
# Keep it a minute under the --timeout of `helm uninstall`, which is five minutes by default.
cleanup:
  enable: true
  timeoutSeconds: 240

# OpenShift, or what restricts pods as it does: SecurityContextConstraints and an SELinux type for folders of the host.
openshift: false
