# The overlay plain with the ebpf backend on every node. See docs/ebpf.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: netqos-system
resources:
  - ../plain
configMapGenerator:
  - name: netqos
    behavior: merge
    files:
      - ebpf.yaml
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
