{{- /* A test keeps this equal to deploy/kubernetes/flow-schema.yaml, which explains it. */}}
{{- if .Values.flowSchema }}
{{- $name := include "tidegate.name" . -}}
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  {{- include "tidegate.metadata" (list . $name "") | nindent 2 }}
spec:
  matchingPrecedence: 1000
  priorityLevelConfiguration:
    name: workload-high
  distinguisherMethod:
    type: ByUser
  rules:
    - subjects:
        - kind: ServiceAccount
          serviceAccount: { name: {{ $name }}, namespace: {{ quote .Release.Namespace }} }
      resourceRules:
        - { apiGroups: ["*"], resources: ["*"], verbs: ["*"], namespaces: ["*"] }
{{- end }}
