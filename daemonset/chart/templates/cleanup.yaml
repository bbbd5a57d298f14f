{{- if .Values.cleanup.enable }}
# Only the job is a hook. Helm removes the other hooks when it stops waiting, and the job could not put anything back.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: netqos-cleanup
  namespace: {{ .Release.Namespace }}
  labels: {{- include "netqos.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: netqos-cleanup
  namespace: {{ .Release.Namespace }}
  labels: {{- include "netqos.labels" . | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [netqos]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: netqos-cleanup
  namespace: {{ .Release.Namespace }}
  labels: {{- include "netqos.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: netqos-cleanup
subjects:
  - kind: ServiceAccount
    name: netqos-cleanup
    namespace: {{ .Release.Namespace }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: netqos-cleanup
  namespace: {{ .Release.Namespace }}
  labels: {{- include "netqos.labels" . | nindent 4 }}
data:
  cleanup.py: {{ .Files.Get "cleanup.py" | quote }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: netqos-cleanup
  namespace: {{ .Release.Namespace }}
  labels: {{- include "netqos.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  # One that failed stays for its log.
  ttlSecondsAfterFinished: 3600
  # For one that is never scheduled; it ends by itself after the time it is given.
  activeDeadlineSeconds: {{ add .Values.cleanup.timeoutSeconds 120 }}
  template:
    metadata:
      labels: {{- include "netqos.labels" . | nindent 8 | replace "app.kubernetes.io/name: netqos" "app.kubernetes.io/name: netqos-cleanup" }}
    spec:
      serviceAccountName: netqos-cleanup
      restartPolicy: Never
      # Where the daemon runs: all nodes may be tainted.
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: cleanup
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python3, /hook/cleanup.py]
          env:
            - name: NAMESPACE
              value: {{ .Release.Namespace | quote }}
            - name: TIMEOUT_SECONDS
              value: {{ .Values.cleanup.timeoutSeconds | quote }}
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
            seccompProfile:
              type: RuntimeDefault
          resources:
            requests:
              cpu: 10m
              memory: 32Mi
          volumeMounts:
            - name: hook
              mountPath: /hook
              readOnly: true
      volumes:
        - name: hook
          configMap:
            name: netqos-cleanup
{{- end }}
