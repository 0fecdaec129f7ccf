# Apply in each namespace that holds a workload with `volumes.fencing: unmount`, after fence-policy.yaml:
# kubectl -n NAMESPACE apply -f fence-role.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: tidegate-fence
rules:
  # A Role reaches only its own Namespace object. Without fence-policy.yaml, the agent's account could also change the
  # labels that set the namespace's Pod Security level.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: tidegate-fence
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: tidegate-fence
subjects:
  - kind: ServiceAccount
    name: cluster-agent
    namespace: tidegate
