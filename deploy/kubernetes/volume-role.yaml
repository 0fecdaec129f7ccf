# Apply in each namespace that holds a workload with `volumes`, in addition to workload-role.yaml:
# kubectl -n NAMESPACE apply -f volume-role.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: tidegate-volumes
rules:
  # The Lease tidegate-NAME stores the workload's epoch.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, patch]
  # A restore deletes the claims that it replaces, after it has set their volumes to Retain.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list, watch, create, patch, delete]
  # Only for Clusters with `snapshots`, as is `create` above.
  - apiGroups: [snapshot.storage.k8s.io]
    resources: [volumesnapshots]
    verbs: [get, create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: tidegate-volumes
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: tidegate-volumes
subjects:
  - kind: ServiceAccount
    name: cluster-agent
    namespace: tidegate
