# Publishes the Node annotation netqos.koordinator.sh/status: `components: [.../publish-status]`.
# Grants patch on all nodes; own-node.yaml restricts it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: netqos
    behavior: merge
    files:
      - publish-status.yaml
    options:
      disableNameSuffixHash: true
patches:
  - target:
      kind: ClusterRole
      name: netqos
    patch: |-
      - op: add
        path: /rules/-
        value:
          apiGroups: [""]
          resources: [nodes]
          verbs: [patch]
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
