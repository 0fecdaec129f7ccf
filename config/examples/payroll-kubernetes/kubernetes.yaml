# Three clusters, each with a `cluster-agent` (deploy/kubernetes), and one Deployment per class.
# Every cluster has all three Deployments, each behind a Service of type LoadBalancer. Tidegate sets only their replicas.
# Some files in this directory are links to the example `payroll`: copy it with `cp -rL`.
apiVersion: tidegate/v1
kind: Cluster
name: aws-us-1
spec: { region: aws/us-east-1, podsMax: 200, reach: gateway }
---
apiVersion: tidegate/v1
kind: Cluster
name: gcp-nl-1
spec: { region: gcp/europe-west4, podsMax: 200, reach: gateway }
---
apiVersion: tidegate/v1
kind: Cluster
name: gcp-be-1
spec: { region: gcp/europe-west1, podsMax: 200, reach: gateway }
---
apiVersion: tidegate/v1
kind: Placement
name: payroll/eu
spec:
  target: { namespace: payroll, deployment: eu, service: eu }
  perPod: 10 rps
  scaledBy: tidegate
  startTime: 2s
  moveWithin: 38s
---
apiVersion: tidegate/v1
kind: Placement
name: payroll/us
spec:
  target: { namespace: payroll, deployment: us, service: us }
  perPod: 10 rps
  scaledBy: tidegate
  standby: 100 % # pods for the largest loss are kept running in another provider
  startTime: 2s
  moveWithin: 38s
---
apiVersion: tidegate/v1
kind: Placement
name: payroll/open
spec:
  target: { namespace: payroll, deployment: open, service: open }
  perPod: 10 rps
  scaledBy: tidegate
  startTime: 2s
