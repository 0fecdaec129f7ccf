{{- /* A test keeps these rules equal to those in deploy/kubernetes. */}}
{{- define "tidegate.binding" -}}
{{- $root := first . }}{{ $kind := index . 1 }}{{ $name := index . 2 -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  {{- include "tidegate.metadata" (list $root $name (last .)) | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ include "tidegate.name" $root }}, namespace: {{ quote $root.Release.Namespace }} }
{{- end }}
{{- $name := include "tidegate.name" . }}
{{- $namespaces := .Values.namespaces -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "tidegate.metadata" (list . $name) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "tidegate.metadata" (list . $name "") | nindent 2 }}
rules:
  # To compute free capacity, and to find stray pods in namespaces where the agent has no Role.
  - { apiGroups: [""], resources: [nodes, pods], verbs: [list, watch] }
  # The UID of kube-system identifies the cluster.
  - { apiGroups: [""], resources: [namespaces], resourceNames: [kube-system], verbs: [get] }
  - { nonResourceURLs: [/livez], verbs: [get] }
---
{{ include "tidegate.binding" (list . "ClusterRole" $name "") }}
{{- range concat $namespaces.scaled $namespaces.observed }}
{{- if and (has . $namespaces.scaled) (has . $namespaces.observed) }}
{{- fail (printf "namespaces: %s is both scaled and observed: remove it from one list" .) }}
{{- end }}
{{- $patch := has . $namespaces.scaled | ternary ", patch" "" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "tidegate.metadata" (list $ (printf "%s-workloads" $name) .) | nindent 2 }}
rules:
  - { apiGroups: [""], resources: [persistentvolumeclaims, pods, resourcequotas, services], verbs: [list, watch] }
  - { apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch] }
  - { apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [list, watch] }
  - { apiGroups: [apps], resources: [deployments, statefulsets], verbs: [get, list, watch{{ $patch }}] }
  - { apiGroups: [apps], resources: [deployments/scale, statefulsets/scale], verbs: [get{{ $patch }}] }
  - { apiGroups: [autoscaling], resources: [horizontalpodautoscalers], verbs: [list, watch{{ $patch }}] }
  - { apiGroups: [keda.sh], resources: [scaledobjects], verbs: [list, watch{{ $patch }}] }
  - { apiGroups: [argoproj.io], resources: [rollouts], verbs: [list, watch] }
  - { apiGroups: [flagger.app], resources: [canaries], verbs: [list, watch] }
  {{- if $patch }}
  - { apiGroups: [events.k8s.io], resources: [events], verbs: [create] }
  {{- end }}
  {{- range $.Values.workloadKinds }}
  {{- $kind := splitn "." 2 .name }}
  - { apiGroups: [{{ quote $kind._1 }}], resources: [{{ quote $kind._0 }}], verbs: [get, list, watch{{ $patch }}] }
  {{- end }}
---
{{ include "tidegate.binding" (list $ "Role" (printf "%s-workloads" $name) .) }}
{{- end }}
{{- range $namespaces.gateways }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "tidegate.metadata" (list $ (printf "%s-gateway" $name) .) | nindent 2 }}
rules:
  - { apiGroups: [""], resources: [services], verbs: [list, watch] }
---
{{ include "tidegate.binding" (list $ "Role" (printf "%s-gateway" $name) .) }}
{{- end }}
{{- if .Values.volumes.enabled }}
{{- $volumes := printf "%s-volumes" $name }}
{{- $velero := printf "%s-velero" $name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "tidegate.metadata" (list . $volumes "") | nindent 2 }}
rules:
  - { apiGroups: [""], resources: [persistentvolumes], verbs: [list, watch, patch] }
  - { apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [list, watch] }
  - { apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents], verbs: [get, create] }
---
{{ include "tidegate.binding" (list . "ClusterRole" $volumes "") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "tidegate.metadata" (list . $velero .Values.volumes.veleroNamespace) | nindent 2 }}
rules:
  - { apiGroups: [velero.io], resources: [backups], verbs: [get, list, watch, create] }
  - { apiGroups: [velero.io], resources: [restores], verbs: [get, create] }
  - { apiGroups: [velero.io], resources: [deletebackuprequests], verbs: [create] }
  - { apiGroups: [velero.io], resources: [backupstoragelocations], verbs: [get] }
  - { apiGroups: [velero.io], resources: [datauploads, datadownloads], verbs: [list, patch] }
---
{{ include "tidegate.binding" (list . "Role" $velero .Values.volumes.veleroNamespace) }}
{{- range $namespaces.scaled }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "tidegate.metadata" (list $ $volumes .) | nindent 2 }}
rules:
  - { apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, patch] }
  - { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, watch, create, patch, delete] }
  - { apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshots], verbs: [get, create] }
---
{{ include "tidegate.binding" (list $ "Role" $volumes .) }}
{{- end }}
{{- end }}
