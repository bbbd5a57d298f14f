# For a cluster without Koordinator: adds the namespace netqos-system.
# The NodeSLO CRD is a separate step, `kubectl create -k daemonset/crd`, so that no overlay overwrites or deletes it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: netqos-system
resources:
  - namespace.yaml
  - ../../base
