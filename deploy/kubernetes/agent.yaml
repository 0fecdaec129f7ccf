# An example: set the image, the cluster's name and the servers.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: cluster-agent
  namespace: tidegate
spec:
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels: { app.kubernetes.io/name: tidegate-cluster-agent }
  template:
    metadata:
      labels: { app.kubernetes.io/name: tidegate-cluster-agent }
    spec:
      serviceAccountName: cluster-agent
      priorityClassName: system-cluster-critical
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532 # The Secret's files belong to root, and this group may read them.
      # Move the agent off a failed node after 10 s instead of the default five minutes.
      tolerations:
        - { key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 10 }
        - { key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 10 }
      containers:
        - name: agent
          image: registry.example/tidegate:0.5.0
          command: [/usr/bin/cluster-agent]
          args:
            - --cluster=gcp-nl-1
            - --server=https://tidegate-1.example:8401
            - --server=https://tidegate-2.example:8401
            - --server=https://tidegate-3.example:8401
            - --tls-cert=/etc/tidegate/cluster.pem
            - --tls-ca=/etc/tidegate/ca.pem
            - --metrics=0.0.0.0:9090
            - --log-format=json
          ports:
            - { name: metrics, containerPort: 9090 }
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
          resources:
            requests: { cpu: 100m, memory: 128Mi }
            limits: { memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
            seccompProfile: { type: RuntimeDefault }
          volumeMounts:
            - { name: tls, mountPath: /etc/tidegate, readOnly: true }
      volumes:
        - name: tls
          secret: { secretName: cluster-agent-tls, defaultMode: 0440 }
