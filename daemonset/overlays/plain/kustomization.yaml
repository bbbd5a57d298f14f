# A cluster without Koordinator: the namespace netqos-system, and the CRD of NodeSLO.
# kubectl overwrites an existing CRD: beside Koordinator use ../koordinator, or add ../../components/existing-crd.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: netqos-system
resources:
  - namespace.yaml
  - ../../crd
  - ../../base
