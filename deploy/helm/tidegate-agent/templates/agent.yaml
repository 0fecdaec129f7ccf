{{- $name := include "tidegate.name" . }}
{{- $component := list . "agent" -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "tidegate.metadata" (list . $name) | nindent 2 }}
spec:
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- include "tidegate.componentSelector" $component | nindent 6 }}
  template:
    metadata:
      {{- include "tidegate.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "tidegate.podSpec" $component | nindent 6 }}
      serviceAccountName: {{ $name }}
      containers:
        - name: agent
          {{- include "tidegate.container" . | nindent 10 }}
          command: [/usr/bin/cluster-agent]
          args:
            - --cluster={{ required "set cluster to the name of this cluster's Cluster document" .Values.cluster }}
            {{- include "tidegate.serverArgs" . | trim | nindent 12 }}
            {{- range .Values.otherCellServers }}
            {{- if not (has . $.Values.servers) }}
            - {{ printf "--server=%s" . | quote }}
            {{- end }}
            {{- end }}
            - --metrics=0.0.0.0:9090
            {{- include "tidegate.commonArgs" . | nindent 12 }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - { name: metrics, containerPort: 9090 }
          {{- include "tidegate.probes" (list "metrics" "HTTP" "/readyz") | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            {{- include "tidegate.commonMounts" . | nindent 12 }}
      volumes:
        {{- include "tidegate.commonVolumes" (list . .Values.tls.secretName) | nindent 8 }}
