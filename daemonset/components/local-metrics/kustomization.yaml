# Has no effect, because the base keeps /metrics to the node. It remains for the overlays that name it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches: []
