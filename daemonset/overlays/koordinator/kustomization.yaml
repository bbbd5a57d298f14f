# For a cluster with Koordinator: installs into its namespace.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: koordinator-system
resources:
  - ../../base
