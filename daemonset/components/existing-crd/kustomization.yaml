# Has no effect, because no overlay has the NodeSLO CRD. It remains for the overlays that name it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches: []
