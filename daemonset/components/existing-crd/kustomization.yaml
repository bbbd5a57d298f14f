# Removes the NodeSLO CRD from the overlays `plain` and `restricted`, for a cluster that already has one, such as
# Koordinator's: `components: [.../existing-crd]`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: CustomResourceDefinition
      name: nodeslos.slo.koordinator.sh
    patch: |-
      $patch: delete
      apiVersion: apiextensions.k8s.io/v1
      kind: CustomResourceDefinition
      metadata:
        name: nodeslos.slo.koordinator.sh
