# Serves metrics, which contain pod names, on the node's loopback address only: `components: [.../local-metrics]`.
# The kubelet's probes still work, but Prometheus can no longer scrape the pod.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: DaemonSet
      name: netqos
    patch: |-
      apiVersion: apps/v1
      kind: DaemonSet
      metadata:
        name: netqos
      spec:
        template:
          spec:
            containers:
              - name: netqosd
                env:
                  - name: NETQOS_METRICS_LISTEN
                    value: "127.0.0.1:9469"
                startupProbe:
                  httpGet:
                    host: 127.0.0.1
                livenessProbe:
                  httpGet:
                    host: 127.0.0.1
                readinessProbe:
                  httpGet:
                    host: 127.0.0.1
