# Refuses new pods that mount a closed claim, for Placements with `volumes.fencing: unmount`. Apply once per cluster,
# before fence-role.yaml.
#
# The agent closes the claims of workload NAME with the annotation `fence.tidegate/NAME` on its Namespace. The value is
# INCARNATION/REVISION, followed by the claims' names; a final `*` stands for an ordinal. The policy has no `paramKind`,
# because API servers stop updating a built-in kind of parameter once its binding has been deleted and created again.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: tidegate-fence
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods] }
      - { apiGroups: [coordination.k8s.io], apiVersions: [v1], operations: [CREATE], resources: [leases] }
  matchConditions:
    # The agent's dry runs of pods are left out. They ask whether the pods could start once the cluster is opened.
    - name: probe-or-pod-with-claim
      expression: >-
        request.?dryRun.orValue(false) &&
        request.userInfo.username == 'system:serviceaccount:tidegate:cluster-agent'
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
    # The agent's dry run of creating the Lease tidegate-NAME is always refused. The message shows the agent that this
    # policy is in force, and which annotation the API server has seen.
    - expression: request.resource.resource != 'leases'
      messageExpression: >-
        'tidegate fence [' +
        string(variables.annotations[?('fence.tidegate/' + object.metadata.name.substring(9))].orValue('')) + ']'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: tidegate-fence
spec:
  policyName: tidegate-fence
  validationActions: [Deny]
---
# Narrows the agent's `patch` of a Namespace to those annotations, and keeps other tools from removing them.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: tidegate-fence-namespaces
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [namespaces] }
  variables:
    - name: isAgent
      expression: request.userInfo.username == 'system:serviceaccount:tidegate:cluster-agent'
    - name: annotations
      expression: object.metadata.?annotations.orValue({})
    - name: oldAnnotations
      expression: oldObject.metadata.?annotations.orValue({})
    - name: labels
      expression: object.metadata.?labels.orValue({})
    - name: oldLabels
      expression: oldObject.metadata.?labels.orValue({})
    # Mutating webhooks run before this policy, and many add annotations or labels. The API server assigns each key that
    # the request itself changed to the request's field manager, so any other key is a webhook's. The list is empty if
    # `managedFields` cannot tell them apart.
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
  name: tidegate-fence-namespaces
spec:
  policyName: tidegate-fence-namespaces
  validationActions: [Deny]
