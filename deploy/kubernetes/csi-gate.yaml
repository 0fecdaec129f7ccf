# Fences managed volumes on every node. The roles and the watchdog are complete except for the image. The last DaemonSet
# is an example: make the marked changes to your CSI driver's own node DaemonSet.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: csi-gate
  namespace: tidegate
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tidegate-csi-gate
rules:
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: tidegate-csi-gate
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: tidegate-csi-gate
subjects:
  # Add the account of your driver's node DaemonSet.
  - kind: ServiceAccount
    name: csi-gate
    namespace: tidegate
---
# GKE admits pods of this priority class outside kube-system only if a quota covers them.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: csi-gate-critical-pods
  namespace: tidegate
spec:
  hard: { pods: "100k" }
  scopeSelector:
    matchExpressions:
      - { scopeName: PriorityClass, operator: In, values: [system-node-critical] }
---
# The watchdog has its own pod, so that it keeps running while the driver's pod is replaced. Each driver needs its own
# state directory and watchdog.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: csi-gate-watchdog
  namespace: tidegate
spec:
  # The new watchdog starts before the old one stops.
  updateStrategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  minReadySeconds: 5
  selector:
    matchLabels: { app.kubernetes.io/name: tidegate-csi-gate-watchdog }
  template:
    metadata:
      labels: { app.kubernetes.io/name: tidegate-csi-gate-watchdog }
    spec:
      automountServiceAccountToken: false
      hostPID: true
      priorityClassName: system-node-critical
      tolerations:
        - { operator: Exists }
      containers:
        - name: watchdog
          image: registry.example/tidegate:0.5.0
          command: [/usr/bin/csi-gate, watchdog, --state-dir=/run/tidegate, --log-format=json]
          # No CPU limit: throttling would delay a kill.
          resources:
            requests: { cpu: 50m, memory: 32Mi }
          securityContext: { privileged: true, runAsUser: 0, readOnlyRootFilesystem: true }
          volumeMounts:
            - { name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional }
            - { name: state, mountPath: /run/tidegate }
      volumes:
        - name: kubelet
          hostPath: { path: /var/lib/kubelet, type: Directory }
        - name: state
          hostPath: { path: /run/tidegate/csi.example.com, type: DirectoryOrCreate }
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: example-csi-node
  namespace: tidegate
spec:
  selector:
    matchLabels: { app.kubernetes.io/name: example-csi-node }
  template:
    metadata:
      labels: { app.kubernetes.io/name: example-csi-node }
    spec:
      serviceAccountName: csi-gate
      hostPID: true # Added.
      priorityClassName: system-node-critical
      tolerations:
        - { operator: Exists }
      containers:
        # Unchanged, as is a livenessprobe sidecar.
        - name: driver
          image: registry.example/csi-driver:1.0.0
          args: ["--endpoint=unix:///csi/csi.sock"]
          securityContext: { privileged: true }
          volumeMounts:
            - { name: plugin, mountPath: /csi }
            - { name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional }
        # Changed: it registers the proxy's socket instead of csi.sock. The kubelet must be 1.26 or newer.
        - name: registrar
          image: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.13.0
          args:
            - --csi-address=/csi/csi.sock
            - --kubelet-registration-path=/var/lib/kubelet/plugins/csi.example.com/gate.sock
          volumeMounts:
            - { name: plugin, mountPath: /csi }
            - { name: registration, mountPath: /registration }
        # Added, with the volumes `state` and `tls`. Replacing this pod must take less time than the shortest lease.
        - name: csi-gate
          image: registry.example/tidegate:0.5.0
          command: [/usr/bin/csi-gate, proxy]
          args:
            - --listen=/csi/gate.sock
            - --driver=/csi/csi.sock
            - --state-dir=/run/tidegate
            - --cluster=gcp-nl-1
            - --node=$(NODE_NAME)
            - --server=https://tidegate-1.example:8401
            - --server=https://tidegate-2.example:8401
            - --server=https://tidegate-3.example:8401
            - --tls-cert=/etc/tidegate/cluster.pem
            - --tls-ca=/etc/tidegate/ca.pem
            - --metrics=0.0.0.0:9091
            - --log-format=json
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef: { fieldPath: spec.nodeName }
          ports:
            - { name: gate-metrics, containerPort: 9091 }
          livenessProbe:
            httpGet: { path: /healthz, port: gate-metrics }
          resources:
            requests: { cpu: 50m, memory: 64Mi }
          securityContext: { privileged: true, runAsUser: 0, readOnlyRootFilesystem: true }
          volumeMounts:
            - { name: plugin, mountPath: /csi }
            # The same path as on the node.
            - { name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional }
            - { name: state, mountPath: /run/tidegate }
            - { name: tls, mountPath: /etc/tidegate, readOnly: true }
      volumes:
        - name: plugin
          hostPath: { path: /var/lib/kubelet/plugins/csi.example.com, type: DirectoryOrCreate }
        - name: registration
          hostPath: { path: /var/lib/kubelet/plugins_registry, type: Directory }
        - name: kubelet
          hostPath: { path: /var/lib/kubelet, type: Directory }
        - name: state
          hostPath: { path: /run/tidegate/csi.example.com, type: DirectoryOrCreate }
        # The cluster agent's Secret. Copy it if the driver is in another namespace.
        - name: tls
          secret: { secretName: cluster-agent-tls, defaultMode: 0400 }
