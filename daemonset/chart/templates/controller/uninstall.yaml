{{- if (.Values.controller).enabled }}
apiVersion: batch/v1
kind: Job
metadata:
  name: netqos-controller-uninstall
  namespace: {{ .Release.Namespace }}
  labels: {{- include "netqos.controllerLabels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-delete
    # Before the nodes' cleanup, so that no webhook outlives a failure of that hook.
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # These retries fill the deadline, in case the API server restarts. Every step can be repeated.
  backoffLimit: 5
  ttlSecondsAfterFinished: 3600
  activeDeadlineSeconds: 280
  template:
    metadata:
      labels:
        app.kubernetes.io/name: netqos-controller-uninstall
        app.kubernetes.io/part-of: netqos
    spec:
      serviceAccountName: netqos-controller-uninstall
      restartPolicy: Never
      {{- include "netqos.hookPlacement" . | nindent 6 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: uninstall
          image: {{ include "netqos.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [netqos-controller, uninstall, "--namespace={{ .Release.Namespace }}"]
          securityContext: {{- include "netqos.unprivileged" . | nindent 12 }}
          resources:
            requests:
              cpu: 10m
              memory: 96Mi
{{- end }}
