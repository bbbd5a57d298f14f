# For a cluster without Koordinator: adds the namespace netqos-system and the NodeSLO CRD.
# kubectl overwrites an existing CRD: with Koordinator, use ../koordinator or add ../../components/existing-crd.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: netqos-system
resources:
  - namespace.yaml
  - ../../crd
  - ../../base
