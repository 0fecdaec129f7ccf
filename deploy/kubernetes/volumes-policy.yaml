# Narrows the writes that volumes-rbac.yaml and volume-role.yaml allow. Without it, the agent's account can rebind any
# volume, and have Velero restore any resource or delete any backup.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: tidegate-cluster-agent-volumes
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], operations: ["*"], resources: [persistentvolumes, persistentvolumeclaims] }
      - { apiGroups: [coordination.k8s.io], apiVersions: [v1], operations: ["*"], resources: [leases] }
      - { apiGroups: [velero.io], apiVersions: ["*"], operations: ["*"], resources: [backups, restores, datauploads, datadownloads] }
      - { apiGroups: [velero.io], apiVersions: ["*"], operations: ["*"], resources: [deletebackuprequests] }
  matchConditions:
    - name: agent-only
      expression: request.userInfo.username == 'system:serviceaccount:tidegate:cluster-agent'
  variables:
    - name: resource
      expression: request.resource.resource
    - name: spec
      expression: dyn(object).spec
    - name: ownKeys
      expression: "['persistentVolumeReclaimPolicy', 'cancel', 'volume.kubernetes.io/selected-node']"
    # The new and old values of spec, labels and annotations, and the latter two's names in `managedFields`.
    - name: pairs
      expression: >-
        [[dyn(variables.spec), dyn(dyn(oldObject).spec), dyn('')]] + ['labels', 'annotations']
        .map(k, [dyn(dyn(object.metadata)[?k].orValue({})), dyn(dyn(oldObject.metadata)[?k].orValue({})),
        dyn('f:' + k)])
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
    - message: the agent may change only its own fields
      expression: >-
        request.operation != 'UPDATE' ||
        (variables.pairs.all(pair, [pair[0], pair[1]].all(values, values.all(k,
        k.startsWith('tidegate/') || k in variables.ownKeys || pair[0][?k] == pair[1][?k] ||
        (pair[2] != '' && k in pair[0] && size(variables.requestFields) > 0 &&
        variables.requestFields.all(fields, !fields[?pair[2]][?('f:' + k)].hasValue()))))) &&
        ['ownerReferences', 'finalizers'].all(k, dyn(object.metadata)[?k] == dyn(oldObject.metadata)[?k]))
    - message: the agent may set a reclaim policy only to Retain
      expression: variables.resource != 'persistentvolumes' || variables.spec.persistentVolumeReclaimPolicy == 'Retain'
    - message: the agent may delete only claims with the label tidegate/workload
      expression: request.operation != 'DELETE' || 'tidegate/workload' in oldObject.metadata.?labels.orValue({})
    - message: the agent may create claims only from snapshots
      expression: >-
        variables.resource != 'persistentvolumeclaims' || request.operation != 'CREATE' ||
        (variables.spec.?dataSource.kind.orValue('') == 'VolumeSnapshot' && !has(variables.spec.volumeName))
    - message: the agent may write only Leases named tidegate-*
      expression: variables.resource != 'leases' || object.metadata.name.startsWith('tidegate-')
    - message: the agent may back up and restore only claims and volumes
      expression: >-
        !(variables.resource in ['backups', 'restores']) ||
        (variables.spec.?includedResources.orValue([]) == ['persistentvolumeclaims', 'persistentvolumes'] &&
        ['hooks', 'namespaceMapping', 'resourceModifier'].all(k, !(k in variables.spec)))
    - message: the agent may delete only backups that are named like its own
      expression: >-
        variables.resource != 'deletebackuprequests' ||
        variables.spec.backupName.matches('-[0-9a-f]{8}-[0-9]{10,}-[0-9]+$')
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: tidegate-cluster-agent-volumes
spec:
  policyName: tidegate-cluster-agent-volumes
  validationActions: [Deny]
