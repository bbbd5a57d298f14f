# For the Prometheus Operator. Apply it in netqos's namespace. The rules and the dashboard rely on these `job` and
# `instance` labels (docs/alerts.md).
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: netqos
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: netqos
  podMetricsEndpoints:
    - port: metrics
      # `namespace` and `pod` name the shaped pod, not the agent's.
      honorLabels: true
      relabelings:
        - {action: replace, targetLabel: job, replacement: netqos}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_node_name]}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: netqos-controller
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: netqos-controller
  podMetricsEndpoints:
    - port: metrics
      relabelings:
        - {action: replace, targetLabel: job, replacement: netqos-controller}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
