# Lets every client that reaches a node read /metrics, which names the pods: `components: [.../remote-metrics]`.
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
                  - name: NETQOS_METRICS_LOCAL
                    value: "false"
