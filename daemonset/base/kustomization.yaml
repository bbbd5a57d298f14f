# Objects common to all clusters. An overlay sets the namespace.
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
      # netqosd reloads a changed file, so a hashed name would only cause needless restarts.
      disableNameSuffixHash: true
labels:
  - pairs:
      app.kubernetes.io/name: netqos
      app.kubernetes.io/part-of: netqos
