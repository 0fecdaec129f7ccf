# The agent's account, and its read-only view of the whole cluster. Apply once per cluster.
apiVersion: v1
kind: Namespace
metadata:
  name: tidegate
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: cluster-agent
  namespace: tidegate
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tidegate-cluster-agent
rules:
  # To compute free capacity, and to find stray pods in namespaces where the agent has no Role.
  - apiGroups: [""]
    resources: [nodes, pods]
    verbs: [list, watch]
  # The UID of kube-system identifies the cluster.
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [kube-system]
    verbs: [get]
  - nonResourceURLs: [/livez]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: tidegate-cluster-agent
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: tidegate-cluster-agent
subjects:
  - kind: ServiceAccount
    name: cluster-agent
    namespace: tidegate
