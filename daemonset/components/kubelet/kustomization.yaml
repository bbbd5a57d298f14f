# Reads pods from the kubelet while the API server is unreachable: `components: [.../kubelet]`.
# Grants get on nodes/pods. Kubelets before Kubernetes 1.33 require nodes/proxy instead.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: netqos
    behavior: merge
    files:
      - kubelet.yaml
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
          resources: [nodes/pods]
          verbs: [get]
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
