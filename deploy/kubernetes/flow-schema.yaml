# During a large move the API server is busy with pods. This gives the agent's namespaced requests, which include
# all its writes, a higher priority than those of ordinary service accounts. Its cluster-wide lists are not affected.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: tidegate-cluster-agent
spec:
  matchingPrecedence: 1000
  priorityLevelConfiguration:
    name: workload-high
  distinguisherMethod:
    type: ByUser
  rules:
    - subjects:
        - kind: ServiceAccount
          serviceAccount: { name: cluster-agent, namespace: tidegate }
      resourceRules:
        - { apiGroups: ["*"], resources: ["*"], verbs: ["*"], namespaces: ["*"] }
