{{- /* A test keeps this equal to fence-policy.yaml, fence-rbac.yaml and fence-role.yaml in deploy/kubernetes. */}}
{{- if .Values.volumes.unmountFencing }}
{{- if not .Values.volumes.enabled }}
{{- fail "volumes.unmountFencing needs the permissions of volumes: set volumes.enabled" }}
{{- end }}
{{- $name := include "tidegate.name" . }}
{{- $fence := printf "%s-fence" $name }}
{{- $guard := printf "%s-fence-namespaces" $name -}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  {{- include "tidegate.metadata" (list . $fence "") | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods] }
      - { apiGroups: [coordination.k8s.io], apiVersions: [v1], operations: [CREATE], resources: [leases] }
  matchConditions:
    - name: probe-or-pod-with-claim
      expression: >-
        request.?dryRun.orValue(false) &&
        request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ $name }}'
        ? request.resource.resource == 'leases'
        : request.resource.resource == 'pods' &&
        dyn(object).spec.?volumes.orValue([]).exists(volume, has(volume.persistentVolumeClaim))
  variables:
    - name: annotations
      expression: dyn(namespaceObject.metadata).?annotations.orValue({})
    - name: closedNames
      expression: >-
        variables.annotations.filter(key, key.startsWith('fence.tidegate/'))
        .map(key, string(variables.annotations[key])).join(' ').split(' ')
    - name: closedClaims
      expression: >-
        dyn(object).spec.?volumes.orValue([]).filter(volume, has(volume.persistentVolumeClaim))
        .map(volume, string(volume.persistentVolumeClaim.claimName))
        .filter(claim, claim in variables.closedNames ||
        (claim.matches('-[0-9]+$') && claim.find('^.*-') + '*' in variables.closedNames))
  validations:
    - expression: request.resource.resource != 'pods' || size(variables.closedClaims) == 0
      messageExpression: >-
        'Tidegate has closed claim ' + variables.closedClaims[0] +
        ', because it is being moved or another cluster holds its data; see `tidegate volumes`'
    - expression: request.resource.resource != 'leases'
      messageExpression: >-
        'tidegate fence [' +
        string(variables.annotations[?('fence.tidegate/' + object.metadata.name.substring(9))].orValue('')) + ']'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  {{- include "tidegate.metadata" (list . $fence "") | nindent 2 }}
spec:
  policyName: {{ $fence }}
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  {{- include "tidegate.metadata" (list . $guard "") | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [namespaces] }
  variables:
    - name: isAgent
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ $name }}'
    - name: annotations
      expression: object.metadata.?annotations.orValue({})
    - name: oldAnnotations
      expression: oldObject.metadata.?annotations.orValue({})
    - name: labels
      expression: object.metadata.?labels.orValue({})
    - name: oldLabels
      expression: oldObject.metadata.?labels.orValue({})
    - name: requestFields
      expression: >-
        dyn(object.metadata).?managedFields.orValue([]).filter(entry,
        entry.manager == 'tidegate' && dyn(request).?options.?fieldManager.orValue('') == 'tidegate' &&
        dyn(object.metadata).managedFields.all(other, other.manager != 'ancient-changes'))
        .map(entry, entry.fieldsV1[?'f:metadata'].orValue({}))
  validations:
    - message: the agent may change only the annotations fence.tidegate/*
      expression: >-
        !variables.isAgent ||
        (['ownerReferences', 'finalizers'].all(k, dyn(object.metadata)[?k] == dyn(oldObject.metadata)[?k]) &&
        [variables.annotations, variables.oldAnnotations].all(annotations, annotations.all(k,
        k.startsWith('fence.tidegate/') || variables.annotations[?k] == variables.oldAnnotations[?k] ||
        (k in variables.annotations && size(variables.requestFields) > 0 &&
        variables.requestFields.all(fields, !fields[?'f:annotations'][?('f:' + k)].hasValue())))) &&
        [variables.labels, variables.oldLabels].all(labels, labels.all(k,
        variables.labels[?k] == variables.oldLabels[?k] ||
        (k in variables.labels && size(variables.requestFields) > 0 &&
        variables.requestFields.all(fields, !fields[?'f:labels'][?('f:' + k)].hasValue())))))
    - message: >-
        an annotation fence.tidegate/NAME keeps pods away from outdated data; keep it, or make its value empty if
        Tidegate no longer manages those volumes
      expression: >-
        variables.isAgent || variables.oldAnnotations.all(k, !k.startsWith('fence.tidegate/') ||
        variables.oldAnnotations[k] == '' ||
        (k in variables.annotations &&
        (variables.annotations[k] == variables.oldAnnotations[k] || variables.annotations[k] == '')))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  {{- include "tidegate.metadata" (list . $guard "") | nindent 2 }}
spec:
  policyName: {{ $guard }}
  validationActions: [Deny]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- include "tidegate.metadata" (list . $fence "") | nindent 2 }}
rules:
  - { apiGroups: [""], resources: [nodes], verbs: [list, watch] }
  - { apiGroups: [""], resources: [persistentvolumes], verbs: [get] }
  - { apiGroups: [storage.k8s.io], resources: [csidrivers, volumeattachments], verbs: [list] }
---
{{ include "tidegate.binding" (list . "ClusterRole" $fence "") }}
{{- range .Values.namespaces.scaled }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "tidegate.metadata" (list $ $fence .) | nindent 2 }}
rules:
  - { apiGroups: [""], resources: [namespaces], verbs: [get, patch] }
---
{{ include "tidegate.binding" (list $ "Role" $fence .) }}
{{- end }}
{{- end }}
