# Lets the agent move volumes. Apply once per cluster, after installing Velero. If Velero's namespace is not `velero`,
# change it here and pass --velero-namespace. volumes-policy.yaml narrows the writes.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tidegate-cluster-agent-volumes
rules:
  # `patch` sets the reclaim policy to Retain. The agent cannot delete a volume.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [list, watch, patch]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [list, watch]
  # Only for Clusters with `snapshots`.
  - apiGroups: [snapshot.storage.k8s.io]
    resources: [volumesnapshotcontents]
    verbs: [get, create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: tidegate-cluster-agent-volumes
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: tidegate-cluster-agent-volumes
subjects:
  - kind: ServiceAccount
    name: cluster-agent
    namespace: tidegate
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: tidegate-velero
  namespace: velero
rules:
  - apiGroups: [velero.io]
    resources: [backups]
    verbs: [get, list, watch, create]
  - apiGroups: [velero.io]
    resources: [restores]
    verbs: [get, create]
  # The agent deletes old backups itself. Without this they expire, even if they are the last copy.
  - apiGroups: [velero.io]
    resources: [deletebackuprequests]
    verbs: [create]
  - apiGroups: [velero.io]
    resources: [backupstoragelocations]
    verbs: [get]
  # `patch` cancels the uploads of a failed backup, and the downloads of an abandoned restore.
  - apiGroups: [velero.io]
    resources: [datauploads, datadownloads]
    verbs: [list, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: tidegate-velero
  namespace: velero
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: tidegate-velero
subjects:
  - kind: ServiceAccount
    name: cluster-agent
    namespace: tidegate
