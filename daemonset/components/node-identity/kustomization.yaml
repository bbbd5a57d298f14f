# For a netqosd on the host that authenticates with the kubelet's kubeconfig (kubelet.conf): lets every node read
# NodeSLOs and create Events. It needs no overlay: `kubectl apply -k daemonset/components/node-identity`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - rbac.yaml
