{{- if eq (toString .Values.enabled) "false" }}
{{- fail "enabled=false works only in a parent chart with `condition: netqos.enabled`; add that, or remove the value. To remove netqos, run helm uninstall" }}
{{- end -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: netqos
  namespace: {{ .Release.Namespace }}
  labels: {{- include "netqos.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: netqos
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: {{ .Values.maxUnavailable }}
  template:
    metadata:
      labels:
        {{- include "netqos.labels" . | nindent 8 }}
        # Puts the daemon's API server traffic in L0.
        koordinator.sh/qosClass: SYSTEM
        {{- with .Values.podLabels }}
        {{- include "netqos.strings" . | nindent 8 }}
        {{- end }}
      annotations:
        kubectl.kubernetes.io/default-container: netqosd
        {{- /* netqosd reads these settings only at its start, so changing one must replace the pods. */}}
        {{- $config := .Values.config | default dict }}
        {{- with compact (list ($config.node).name $config.paths $config.metrics (omit ($config.kubernetes | default dict) "annotations")) }}
        checksum/config: {{ toYaml . | sha256sum }}
        {{- end }}
        {{- if .Values.openshift }}
        openshift.io/required-scc: netqos
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- include "netqos.strings" . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: netqos
      hostNetwork: true
      # hostPID is not needed: the daemon finds its own cgroup by its container PID in cgroup.procs.
      dnsPolicy: Default
      priorityClassName: {{ .Values.priorityClassName }}
      terminationGracePeriodSeconds: 15
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      nodeSelector: {{- include "netqos.strings" .Values.nodeSelector | nindent 8 }}
      affinity: {{- include "netqos.affinity" . | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      # Explicit, so that a client-side apply reverts the patch of an interrupted cleanup job.
      initContainers: null
      containers:
        - name: netqosd
          command: null
          args: null
          image: {{ include "netqos.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            # Listen on the pod's address. The brackets are accepted for IPv4 and IPv6.
            - name: NETQOS_METRICS_LISTEN
              value: "[$(POD_IP)]:{{ .Values.metricsPort }}"
            - name: NETQOS_METRICS_LOCAL
              value: {{ include "netqos.metricsLocal" . | quote }}
            {{- if include "netqos.ebpf" . }}
            - name: NETQOS_EBPF_PIN_PATH
              value: /run/bpffs/netqos
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: metrics
              containerPort: {{ .Values.metricsPort }}
              hostPort: {{ .Values.metricsPort }}
              protocol: TCP
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            privileged: false
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: {{ include "netqos.capabilities" . }}
            seccompProfile:
              {{- .Values.seccompProfile | default (dict "type" "RuntimeDefault") | toYaml | nindent 14 }}
            {{- $type := .Values.seLinuxType | default (and .Values.openshift "spc_t") }}
            {{- if or $type .Values.seLinuxLevel }}
            seLinuxOptions:
              {{- with $type }}
              type: {{ quote . }}
              {{- end }}
              {{- with .Values.seLinuxLevel }}
              level: {{ quote . }}
              {{- end }}
            {{- end }}
          startupProbe:
            httpGet:
              path: /healthz
              port: metrics
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet:
              path: /healthz
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 5
            timeoutSeconds: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: config
              mountPath: /etc/netqos
              readOnly: true
            - name: net
              mountPath: /var/run/koordinator/net
            - name: run
              mountPath: /run/netqos
            - name: state
              mountPath: /var/lib/netqos
            - name: cgroup
              mountPath: /sys/fs/cgroup
              readOnly: true
              mountPropagation: HostToContainer
            {{- with include "netqos.terwayFolder" . }}
            # A NodeSLO can select the terway backend at any time (netQOSPolicy: terway-qos).
            - name: terway-backend
              mountPath: {{ quote . }}
            {{- end }}
            {{- if include "netqos.ebpf" . }}
            # Not at /sys/fs/bpf, where the runtimes' AppArmor profiles deny writes.
            - name: bpffs
              mountPath: /run/bpffs
            {{- end }}
            {{- if include "netqos.cniResults" . }}
            - name: cni-results
              mountPath: {{ ((.Values.config).paths).cniResults | default "/var/lib/cni/results" | quote }}
              readOnly: true
            {{- end }}
            {{- with include "netqos.podNamespaces" . }}
            - name: pod-namespaces
              mountPath: {{ quote . }}
              readOnly: true
              mountPropagation: HostToContainer
            {{- end }}
            {{- range .Values.hostFolders }}
            - name: {{ .name }}
              mountPath: {{ .path }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: netqos
            items: {{- include "netqos.configItems" . | nindent 14 }}
        - name: net
          hostPath:
            path: /var/run/koordinator/net
            type: DirectoryOrCreate
        - name: run
          hostPath:
            path: /run/netqos
            type: DirectoryOrCreate
        - name: state
          hostPath:
            path: /var/lib/netqos
            type: DirectoryOrCreate
        - name: cgroup
          hostPath:
            path: /sys/fs/cgroup
            type: Directory
        {{- with include "netqos.terwayFolder" . }}
        - name: terway-backend
          hostPath:
            path: {{ quote . }}
            type: DirectoryOrCreate
        {{- end }}
        {{- if include "netqos.ebpf" . }}
        - name: bpffs
          hostPath:
            path: /sys/fs/bpf
            type: Directory
        {{- end }}
        {{- with include "netqos.cniResults" . }}
        - name: cni-results
          hostPath:
            path: {{ quote . }}
            type: DirectoryOrCreate
        {{- end }}
        {{- with include "netqos.podNamespaces" . }}
        - name: pod-namespaces
          hostPath:
            path: {{ quote . }}
            type: DirectoryOrCreate
        {{- end }}
        {{- range .Values.hostFolders }}
        - name: {{ .name }}
          hostPath:
            path: {{ .path }}
            type: DirectoryOrCreate
        {{- end }}
