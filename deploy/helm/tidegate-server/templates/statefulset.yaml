{{- $name := include "tidegate.name" . }}
{{- $component := list . "server" }}
{{- $fleet := list . (printf "%s-fleet" $name) }}
{{- $etcd := .Values.etcd }}
{{- $global := .Values.globalStore | default dict }}
{{- if and (gt (int .Values.replicas) 1) (not $etcd.endpoints) }}
{{- fail "several replicas need a shared store: set etcd.endpoints, or replicas=1" }}
{{- end }}
{{- if and (gt (int .Values.replicas) 1) .Values.externalIP }}
{{- fail "replicas cannot share externalIP, because each needs its own gossip address: install one release for each server" }}
{{- end }}
{{- if and .Values.cell (not $global.url) }}
{{- fail "cells share a global store: set globalStore.url" }}
{{- end }}
{{- $host := .Values.externalIP | default (printf "$(POD_NAME).%s-pods.%s.svc" $name .Release.Namespace) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "tidegate.metadata" (list . $name) | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-pods
  # A replica that cannot start must not keep the others from starting. Upgrades still replace one at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "tidegate.componentSelector" $component | nindent 6 }}
  template:
    metadata:
      {{- include "tidegate.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "tidegate.podSpec" $component | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: server
          {{- include "tidegate.container" . | nindent 10 }}
            # Huge pages use more memory and do not speed up planning.
            - { name: MIMALLOC_ALLOW_THP, value: "0" }
          command: [/usr/bin/xds-server]
          args:
            - --name=$(POD_NAME)
            - --config=/etc/tidegate/fleet
            - --tokens=/etc/tidegate/tokens/tokens
            {{- with (.Values.signIn | default dict).secretName }}
            - --sign-in=/etc/tidegate/sign-in/sign-in.yaml
            {{- end }}
            - --keyring=/etc/tidegate/keyring/gossip.key
            {{- if .Values.requireSignedReports }}
            - --require-signed-reports
            {{- end }}
            {{- if $etcd.endpoints }}
            - --store=etcd://{{ join "," $etcd.endpoints }}/{{ $etcd.prefix }}
            - --store-cert=/etc/tidegate/etcd/tls.crt
            - --store-key=/etc/tidegate/etcd/tls.key
            - --store-ca=/etc/tidegate/etcd/ca.crt
            {{- else }}
            - --store=/var/lib/tidegate/store
            {{- end }}
            {{- with .Values.cell }}
            - --cell={{ . }}
            {{- end }}
            {{- if $global.url }}
            - --global-store={{ $global.url }}
            - --global-store-cert=/etc/tidegate/global-store/tls.crt
            - --global-store-key=/etc/tidegate/global-store/tls.key
            - --global-store-ca=/etc/tidegate/global-store/ca.crt
            {{- if $global.tokenSecretName }}
            - --global-store-token=/etc/tidegate/global-store-token/token
            {{- end }}
            {{- end }}
            - --archive-dir=/var/lib/tidegate/store-archive
            - --cost-dir=/var/lib/tidegate/store-cost
            {{- with .Values.region }}
            - --region={{ . }}
            {{- end }}
            - --api=0.0.0.0:8400
            - --api-url=https://{{ $host }}:8400
            - --xds=0.0.0.0:8401
            - --xds-url=https://{{ $host }}:8401
            - --gossip=0.0.0.0:8402
            - --advertise={{ (.Values.gossipService | default dict).address | default .Values.externalIP | default "$(POD_IP)" }}:8402
            {{- include "tidegate.commonArgs" . | nindent 12 }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - { name: api, containerPort: 8400 }
            - { name: xds, containerPort: 8401 }
            - { name: gossip-udp, containerPort: 8402, protocol: UDP }
            - { name: gossip-tcp, containerPort: 8402, protocol: TCP }
          # /healthz fails until the store is open, and a restart would not make etcd or a migration faster.
          startupProbe:
            httpGet: { port: api, scheme: HTTPS, path: /healthz }
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 43200
          {{- include "tidegate.probes" (list "api" "HTTPS" "/readyz") | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/tidegate }
            {{- include "tidegate.fleetMounts" $fleet | trim | nindent 12 }}
            - { name: tokens, mountPath: /etc/tidegate/tokens, readOnly: true }
            {{- with (.Values.signIn | default dict).secretName }}
            - { name: sign-in, mountPath: /etc/tidegate/sign-in, readOnly: true }
            {{- end }}
            - { name: keyring, mountPath: /etc/tidegate/keyring, readOnly: true }
            {{- if $etcd.endpoints }}
            - { name: etcd, mountPath: /etc/tidegate/etcd, readOnly: true }
            {{- end }}
            {{- if $global.url }}
            - { name: global-store, mountPath: /etc/tidegate/global-store, readOnly: true }
            {{- if $global.tokenSecretName }}
            - { name: global-store-token, mountPath: /etc/tidegate/global-store-token, readOnly: true }
            {{- end }}
            {{- end }}
            {{- include "tidegate.commonMounts" . | nindent 12 }}
      volumes:
        {{- include "tidegate.fleetVolumes" $fleet | trim | nindent 8 }}
        {{- include "tidegate.secretVolume" (list "tokens" .Values.tokens.secretName "tokens") | nindent 8 }}
        {{- with (.Values.signIn | default dict).secretName }}
        {{- include "tidegate.secretVolume" (list "sign-in" . "sign-in.yaml") | nindent 8 }}
        {{- end }}
        {{- include "tidegate.secretVolume" (list "keyring" .Values.keyring.secretName "gossip.key") | nindent 8 }}
        {{- if $etcd.endpoints }}
        {{- $secret := required "set etcd.secretName to a Secret with the client certificate for etcd" $etcd.secretName }}
        {{- include "tidegate.secretVolume" (list "etcd" $secret "tls.crt" "tls.key" "ca.crt") | nindent 8 }}
        {{- end }}
        {{- if $global.url }}
        {{- $secret := required "set globalStore.secretName to a Secret with the client certificate for the global store" $global.secretName }}
        {{- include "tidegate.secretVolume" (list "global-store" $secret "tls.crt" "tls.key" "ca.crt") | nindent 8 }}
        {{- if $global.tokenSecretName }}
        {{- include "tidegate.secretVolume" (list "global-store-token" $global.tokenSecretName "token") | nindent 8 }}
        {{- end }}
        {{- end }}
        {{- include "tidegate.commonVolumes" (list . .Values.tls.secretName) | nindent 8 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote .Values.persistence.size }} }
---
{{ include "tidegate.disruptionBudget" $component }}
