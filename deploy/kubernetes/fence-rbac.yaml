# Lets the agent prove that no node has a volume mounted, for Placements with `volumes.fencing: unmount`. Apply once per
# cluster, in addition to volumes-rbac.yaml.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tidegate-cluster-agent-fence
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
  - apiGroups: [storage.k8s.io]
    resources: [csidrivers, volumeattachments]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: tidegate-cluster-agent-fence
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: tidegate-cluster-agent-fence
subjects:
  - kind: ServiceAccount
    name: cluster-agent
    namespace: tidegate
