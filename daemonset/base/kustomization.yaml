# What every cluster gets; an overlay gives it a namespace.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - serviceaccount.yaml
  - rbac.yaml
  - resourcequota.yaml
  - daemonset.yaml
configMapGenerator:
  - name: netqos
    files:
      - netqos.yaml
    options:
      # netqosd takes a changed file as it runs: a new name would only restart it.
      disableNameSuffixHash: true
labels:
  - pairs:
      app.kubernetes.io/name: netqos
      app.kubernetes.io/part-of: netqos
