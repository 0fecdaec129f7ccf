{{- $component := list . "prober" }}
{{- $taken := list }}
{{- range $prober := .Values.probers }}
{{- $name := printf "%s-prober-%s" (include "tidegate.name" $) (regexReplaceAll "[._]" .name "-") }}
{{- if gt (len $name) 63 }}
{{- fail (printf "probers: the Service name %s has over 63 characters: shorten the release's name or the Vantage's" $name) }}
{{- end }}
{{- if or (has $name $taken) (has .gossip $taken) }}
{{- fail (printf "probers: %s repeats a name or a gossip address: give each prober its own" .name) }}
{{- end }}
{{- $taken = concat $taken (list $name .gossip) }}
{{- $service := merge (dict) (.service | default dict) (dict "type" "LoadBalancer") }}
{{- $port := splitList ":" .gossip | last }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "tidegate.metadata" (list $ $name) | nindent 2 }}
spec:
  replicas: 1
  # The old pod must stop first, because both would gossip under one name.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- include "tidegate.componentSelector" $component | nindent 6 }}
      tidegate/vantage: {{ quote .name }}
  template:
    metadata:
      {{- include "tidegate.podMetadata" $component | nindent 6 }}
        tidegate/vantage: {{ quote .name }}
    spec:
      {{- include "tidegate.podSpec" $component | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: prober
          {{- include "tidegate.container" $ | nindent 10 }}
          command: [/usr/bin/health-prober]
          # Without --state-dir, the incarnation number comes from the clock. With an emptyDir, restarts would raise it
          # above the clock, and peers would ignore the next pod as outdated.
          args:
            - --name={{ .name }}
            - --gossip=0.0.0.0:7946
            - --advertise={{ .gossip }}
            - --keyring=/etc/tidegate/keyring/gossip.key
            {{- include "tidegate.serverArgs" $ | trim | nindent 12 }}
            - --metrics=0.0.0.0:9090
            {{- include "tidegate.commonArgs" $ | nindent 12 }}
            {{- range $.Values.proberExtraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - { name: gossip-udp, containerPort: 7946, protocol: UDP }
            - { name: gossip-tcp, containerPort: 7946, protocol: TCP }
            - { name: metrics, containerPort: 9090 }
          {{- include "tidegate.probes" (list "metrics" "HTTP" "/readyz") | nindent 10 }}
          resources: {{ toJson $.Values.proberResources }}
          volumeMounts:
            - { name: keyring, mountPath: /etc/tidegate/keyring, readOnly: true }
            {{- include "tidegate.commonMounts" $ | nindent 12 }}
      volumes:
        {{- include "tidegate.secretVolume" (list "keyring" $.Values.keyring.secretName "gossip.key") | nindent 8 }}
        {{- include "tidegate.commonVolumes" (list $ .secretName) | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "tidegate.metadata" (list $ $name) | nindent 2 }}
  annotations: {{ $service.annotations | default dict | toJson }}
spec:
  {{- omit $service "annotations" | toYaml | nindent 2 }}
  # A prober gossips before it has a target list.
  publishNotReadyAddresses: true
  selector:
    {{- include "tidegate.componentSelector" $component | nindent 4 }}
    tidegate/vantage: {{ quote .name }}
  ports:
    - { name: gossip-udp, port: {{ $port }}, targetPort: gossip-udp, protocol: UDP }
    - { name: gossip-tcp, port: {{ $port }}, targetPort: gossip-tcp, protocol: TCP }
{{- end }}
{{- if .Values.probers }}
---
{{ include "tidegate.disruptionBudget" $component }}
{{- end }}
