# During a large move the API server is busy with pods. This keeps the agent's requests for single namespaces, which
# include all its writes, out of the queue that ordinary service accounts share. Its cluster-wide lists stay there.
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
