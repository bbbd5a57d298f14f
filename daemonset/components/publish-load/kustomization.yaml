# Publishes each node's capacity and load in a Lease, for netqos-controller: `components: [.../publish-load]`.
# Requires Kubernetes 1.30 or later. With the overlay koordinator, also set `namespace: koordinator-system`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - generated.yaml
configMapGenerator:
  - name: netqos
    behavior: merge
    files:
      - publish-load.yaml
    options:
      disableNameSuffixHash: true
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
            volumes:
              - name: config
                configMap:
                  # A patch replaces the whole list, so it names the files of all components.
                  optional: true
                  items:
                    - key: netqos.yaml
                      path: netqos.yaml
                    - key: ebpf.yaml
                      path: conf.d/ebpf.yaml
                    - key: kubelet.yaml
                      path: conf.d/kubelet.yaml
                    - key: publish-load.yaml
                      path: conf.d/publish-load.yaml
                    - key: publish-status.yaml
                      path: conf.d/publish-status.yaml
