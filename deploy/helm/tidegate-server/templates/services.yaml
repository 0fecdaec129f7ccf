{{- $name := include "tidegate.name" . -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "tidegate.metadata" (list . $name) | nindent 2 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  {{- omit .Values.service "annotations" | toYaml | nindent 2 }}
  # A new server waits for its agents before it makes the first plan and becomes ready. A joining cell is
  # not ready either, and other cells must reach it.
  publishNotReadyAddresses: {{ or (le (int .Values.replicas) 1) (not (empty .Values.cell)) }}
  selector:
    {{- include "tidegate.componentSelector" (list . "server") | nindent 4 }}
  ports:
    - { name: api, port: 8400, targetPort: api }
    - { name: xds, port: 8401, targetPort: xds }
    - { name: gossip-udp, port: 8402, targetPort: gossip-udp, protocol: UDP }
    - { name: gossip-tcp, port: 8402, targetPort: gossip-tcp, protocol: TCP }
---
# Gives each replica a DNS name.
apiVersion: v1
kind: Service
metadata:
  {{- include "tidegate.metadata" (list . (printf "%s-pods" $name)) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "tidegate.componentSelector" (list . "server") | nindent 4 }}
  ports:
    - { name: api, port: 8400, targetPort: api }
    - { name: xds, port: 8401, targetPort: xds }
