# Adds netqos-controller: `components: [.../controller]`. Requires Kubernetes 1.30 or later.
# Its objects are in netqos-system. With the overlay koordinator, also set `namespace: koordinator-system`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - generated.yaml
