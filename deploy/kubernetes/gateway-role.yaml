# Apply in the namespace of a shared gateway: kubectl -n NAMESPACE apply -f gateway-role.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: tidegate-gateway
rules:
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: tidegate-gateway
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: tidegate-gateway
subjects:
  - kind: ServiceAccount
    name: cluster-agent
    namespace: tidegate
