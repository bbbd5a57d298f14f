apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: netqos
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: netqos
  updateStrategy:
    # Shaping is the kernel's and stays while a pod is replaced; the new one takes it over.
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 10%
  template:
    metadata:
      labels:
        app.kubernetes.io/name: netqos
        app.kubernetes.io/part-of: netqos
        # Its own questions to the API server are the node's business, whatever pods do.
        koordinator.sh/qosClass: SYSTEM
      annotations:
        kubectl.kubernetes.io/default-container: netqosd
    spec:
      serviceAccountName: netqos
      hostNetwork: true
      # No hostPID: what is asked of processes is asked of cgroup.procs, which names this one by its number here.
      dnsPolicy: Default
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 15
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - operator: Exists
      # Stated, so that an update takes back what a cleanup that was killed left here.
      initContainers: null
      containers:
        - name: netqosd
          command: null
          args: null
          image: netqos:0.1.0
          imagePullPolicy: IfNotPresent
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            # Not on every address of the node; the brackets are taken around either kind of address.
            - name: NETQOS_METRICS_LISTEN
              value: "[$(POD_IP)]:9469"
          ports:
            - name: metrics
              containerPort: 9469
              hostPort: 9469
              protocol: TCP
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            privileged: false
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [NET_ADMIN, BPF]
            seccompProfile:
              type: RuntimeDefault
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
          resources:
            # Measured: 72 MiB with 500 pods (python -m tests.bench kube-latency); with three workloads 1.1 % of a core
            # idle, 2.3 % in contention (python -m tests.bench loop-cost); the rest is for pods that come and go.
            # Without a limit of CPU: a throttled control loop comes late exactly when the node is busy.
            requests:
              cpu: 100m
              memory: 80Mi
            limits:
              memory: 256Mi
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
            # A NodeSLO can select the terway backend at any time (netQOSPolicy: terway-qos).
            - name: terway-backend
              mountPath: /var/lib/terway/qos
      volumes:
        - name: config
          configMap:
            name: netqos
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
        - name: terway-backend
          hostPath:
            path: /var/lib/terway/qos
            type: DirectoryOrCreate
