# The defaults give the same objects as daemonset/overlays/plain.

image:
  repository: netqos
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# netqosd configuration, merged over the defaults. systemd/netqos.yaml lists every key.
config: {}
#  policy:
#    enable: true
#  kubernetes:
#    publishStatus: true   # grants patch on nodes
#    kubelet: auto         # grants get on nodes/pods, to read pods from the kubelet during an API server outage

# docs/benchmarks.md has the measured usage.
# No CPU limit: throttling would delay the control loop exactly when the node is busy.
resources:
  requests:
    cpu: 100m
    memory: 112Mi
  limits:
    memory: 256Mi

# Create the NodeSLO CRD at install time if the cluster has none. An existing CRD is never changed or deleted.
# Set it to false if Koordinator will be installed later.
createCRD: true

priorityClassName: system-node-critical
# For a system-* priority class, add the ResourceQuota without which GKE rejects the pods. It limits nothing.
resourceQuota: true
nodeSelector:
  kubernetes.io/os: linux
tolerations:
  - operator: Exists
maxUnavailable: 10%
podAnnotations: {}
podLabels: {}
# Environment variables in addition to NODE_NAME, POD_IP and NETQOS_METRICS_LISTEN.
env: []
# Host directories for another backend: [{name: mine, path: /var/lib/mine}]. The terway backend's is always mounted.
hostFolders: []

# Port for metrics and probes, on the pod's address. Overrides `config.metrics.listen`, which must not be null.
metricsPort: 9469
# Serve metrics, which contain pod names, on the node's loopback address only. The kubelet's probes still work, but
# Prometheus cannot scrape the pod.
metricsLocal: false

# CAP_BPF, for the ingress classifier that lets packets pass if the IFB device is deleted. Set it to false for kernels
# before 5.8 and container runtimes that reject the capability as unknown.
bpf: true

# Let every node (group system:nodes) read NodeSLOs and create Events, for a netqosd on the host that
# authenticates with kubelet.conf. The DaemonSet does not need it.
nodeIdentity: false

# Add CAP_SYS_NICE, so that netqosd can use real-time scheduling (SCHED_RR) while its CPU usage is low.
# Without it, the control loop runs tens of milliseconds late when all CPUs are busy.
realtime: false

# Remove shaping from every node before the chart is uninstalled. If that exceeds the timeout, the uninstall fails and
# the Job's log explains how to proceed. If disabled, nodes stay shaped until they reboot.
# Keep the timeout a minute below the --timeout of `helm uninstall`, which defaults to five minutes.
cleanup:
  enable: true
  timeoutSeconds: 240

# For OpenShift and similar clusters: add SecurityContextConstraints and an SELinux type for host directories.
openshift: false
