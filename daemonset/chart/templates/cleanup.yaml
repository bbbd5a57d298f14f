{{- if .Values.cleanup.enable }}
# Only the Job is a hook. Helm deletes hooks when it stops waiting, and without its RBAC objects the Job could not revert its patch.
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
  # Keep a failed Job for its log.
  ttlSecondsAfterFinished: 3600
  # Covers a Job that is never scheduled. A running Job times out by itself.
  activeDeadlineSeconds: {{ add .Values.cleanup.timeoutSeconds 120 }}
  template:
    metadata:
      labels: {{- include "netqos.labels" . | nindent 8 | replace "app.kubernetes.io/name: netqos" "app.kubernetes.io/name: netqos-cleanup" }}
    spec:
      serviceAccountName: netqos-cleanup
      restartPolicy: Never
      # Schedule like the daemon, because every node may be tainted.
      nodeSelector: {{- include "netqos.strings" .Values.nodeSelector | nindent 8 }}
      affinity: {{- include "netqos.affinity" . | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: cleanup
          image: {{ include "netqos.image" . }}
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
