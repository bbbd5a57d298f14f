# Restricts netqos to one annotation on its own Node, which RBAC cannot express. Apply it together with this component;
# the chart includes it. Requires Kubernetes 1.30 or later, where a pod's token names its node.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: netqos-own-node
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [nodes, nodes/status]
  matchConditions:
    - name: by-netqos
      expression: request.userInfo.username.matches('^system:serviceaccount:[^:]+:netqos$')
  variables:
    - name: nodes
      expression: >-
        has(request.userInfo.extra) && 'authentication.kubernetes.io/node-name' in request.userInfo.extra
        ? request.userInfo.extra['authentication.kubernetes.io/node-name'] : []
    - name: before
      expression: "has(oldObject.metadata.annotations) ? oldObject.metadata.annotations : {}"
    - name: after
      expression: "has(object.metadata.annotations) ? object.metadata.annotations : {}"
  validations:
    - expression: object.metadata.name in variables.nodes
      message: netqos writes to the Node on which it runs only
    - expression: >-
        object.spec == oldObject.spec && object.status == oldObject.status
        && object.metadata.?labels == oldObject.metadata.?labels
        && object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences
        && object.metadata.?finalizers == oldObject.metadata.?finalizers
        && variables.before.all(key, key == 'netqos.koordinator.sh/status'
        || (key in variables.after && variables.after[key] == variables.before[key]))
        && variables.after.all(key, key == 'netqos.koordinator.sh/status' || key in variables.before)
      message: netqos writes the annotation netqos.koordinator.sh/status only
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: netqos-own-node
spec:
  policyName: netqos-own-node
  validationActions: [Deny]
