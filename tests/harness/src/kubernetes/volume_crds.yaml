# Stand-ins for the CRDs of Velero and of the CSI snapshotter. They are not the upstream files: each lists only the
# fields that Tidegate and the fakes use, so that strict validation rejects any other. To test against the upstream
# CRDs, put them in one file and name it in TIDEGATE_VOLUME_CRDS.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: backups.velero.io
spec:
  group: velero.io
  scope: Namespaced
  names: { kind: Backup, plural: backups }
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              includedNamespaces: { type: array, items: { type: string } }
              includedResources: { type: array, items: { type: string } }
              excludedResources: { type: array, items: { type: string } }
              includeClusterResources: { type: boolean }
              labelSelector:
                type: object
                properties:
                  matchLabels: { type: object, additionalProperties: { type: string } }
                  matchExpressions: { type: array, items: { type: object, x-kubernetes-preserve-unknown-fields: true } }
              itemOperationTimeout: { type: string }
              storageLocation: { type: string }
              ttl: { type: string }
              snapshotVolumes: { type: boolean }
              snapshotMoveData: { type: boolean }
              defaultVolumesToFsBackup: { type: boolean }
              csiSnapshotTimeout: { type: string }
          status: { type: object, x-kubernetes-preserve-unknown-fields: true }
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: restores.velero.io
spec:
  group: velero.io
  scope: Namespaced
  names: { kind: Restore, plural: restores }
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              includedNamespaces: { type: array, items: { type: string } }
              includedResources: { type: array, items: { type: string } }
              excludedResources: { type: array, items: { type: string } }
              includeClusterResources: { type: boolean }
              labelSelector:
                type: object
                properties:
                  matchLabels: { type: object, additionalProperties: { type: string } }
                  matchExpressions: { type: array, items: { type: object, x-kubernetes-preserve-unknown-fields: true } }
              itemOperationTimeout: { type: string }
              backupName: { type: string }
              restorePVs: { type: boolean }
              existingResourcePolicy: { type: string }
              uploaderConfig:
                type: object
                properties:
                  writeSparseFiles: { type: boolean }
          status: { type: object, x-kubernetes-preserve-unknown-fields: true }
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: deletebackuprequests.velero.io
spec:
  group: velero.io
  scope: Namespaced
  names: { kind: DeleteBackupRequest, plural: deletebackuprequests }
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [backupName]
            properties:
              backupName: { type: string }
          status: { type: object, x-kubernetes-preserve-unknown-fields: true }
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: backupstoragelocations.velero.io
spec:
  group: velero.io
  scope: Namespaced
  names: { kind: BackupStorageLocation, plural: backupstoragelocations }
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [provider, objectStorage]
            properties:
              provider: { type: string }
              objectStorage:
                type: object
                required: [bucket]
                properties:
                  bucket: { type: string }
                  prefix: { type: string }
              config: { type: object, additionalProperties: { type: string } }
              accessMode: { type: string, enum: [ReadOnly, ReadWrite] }
              backupSyncPeriod: { type: string }
              validationFrequency: { type: string }
          status: { type: object, x-kubernetes-preserve-unknown-fields: true }
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: datauploads.velero.io
spec:
  group: velero.io
  scope: Namespaced
  names: { kind: DataUpload, plural: datauploads }
  versions:
  - name: v2alpha1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [backupStorageLocation, operationTimeout, snapshotType, sourceNamespace, sourcePVC]
            properties:
              backupStorageLocation: { type: string }
              operationTimeout: { type: string }
              snapshotType: { type: string }
              sourceNamespace: { type: string }
              sourcePVC: { type: string }
              csiSnapshot: { type: object, additionalProperties: { type: string } }
              cancel: { type: boolean }
          status: { type: object, x-kubernetes-preserve-unknown-fields: true }
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: datadownloads.velero.io
spec:
  group: velero.io
  scope: Namespaced
  names: { kind: DataDownload, plural: datadownloads }
  versions:
  - name: v2alpha1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [backupStorageLocation, operationTimeout, snapshotID, sourceNamespace, targetVolume]
            properties:
              backupStorageLocation: { type: string }
              operationTimeout: { type: string }
              snapshotID: { type: string }
              sourceNamespace: { type: string }
              targetVolume: { type: object, additionalProperties: { type: string } }
              cancel: { type: boolean }
          status: { type: object, x-kubernetes-preserve-unknown-fields: true }
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: volumesnapshotclasses.snapshot.storage.k8s.io
  annotations: { api-approved.kubernetes.io: "unapproved, a test fixture" }
spec:
  group: snapshot.storage.k8s.io
  scope: Cluster
  names: { kind: VolumeSnapshotClass, plural: volumesnapshotclasses }
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        required: [driver, deletionPolicy]
        properties:
          driver: { type: string }
          deletionPolicy: { type: string, enum: [Delete, Retain] }
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: volumesnapshotcontents.snapshot.storage.k8s.io
  annotations: { api-approved.kubernetes.io: "unapproved, a test fixture" }
spec:
  group: snapshot.storage.k8s.io
  scope: Cluster
  names: { kind: VolumeSnapshotContent, plural: volumesnapshotcontents }
  versions:
  - name: v1
    served: true
    storage: true
    subresources: { status: {} }
    schema:
      openAPIV3Schema:
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            required: [driver, deletionPolicy, source, volumeSnapshotRef]
            properties:
              driver: { type: string }
              deletionPolicy: { type: string, enum: [Delete, Retain] }
              source:
                type: object
                properties:
                  snapshotHandle: { type: string }
                  volumeHandle: { type: string }
              sourceVolumeMode: { type: string }
              volumeSnapshotClassName: { type: string }
              volumeSnapshotRef: { type: object, additionalProperties: { type: string } }
          status: { type: object, x-kubernetes-preserve-unknown-fields: true }
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: volumesnapshots.snapshot.storage.k8s.io
  annotations: { api-approved.kubernetes.io: "unapproved, a test fixture" }
spec:
  group: snapshot.storage.k8s.io
  scope: Namespaced
  names: { kind: VolumeSnapshot, plural: volumesnapshots }
  versions:
  - name: v1
    served: true
    storage: true
    subresources: { status: {} }
    schema:
      openAPIV3Schema:
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            required: [source]
            properties:
              source:
                type: object
                properties:
                  persistentVolumeClaimName: { type: string }
                  volumeSnapshotContentName: { type: string }
              volumeSnapshotClassName: { type: string }
          status: { type: object, x-kubernetes-preserve-unknown-fields: true }
