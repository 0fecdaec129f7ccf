# Four clusters at three providers. Belgium is the cheapest, and only the class `open` may use it.
apiVersion: tidegate/v1
kind: Provider
name: aws
spec: {}
---
apiVersion: tidegate/v1
kind: Provider
name: azure
spec: {}
---
apiVersion: tidegate/v1
kind: Provider
name: gcp
spec: {}
---
apiVersion: tidegate/v1
kind: Provider
name: outside
spec: {}
---
apiVersion: tidegate/v1
kind: Area
name: europe
spec: { rings: [[europe]] }
---
apiVersion: tidegate/v1
kind: Region
name: aws/eu-central-1
spec: { jurisdiction: DE, area: europe, capacity: 1000000 rps, costPerMillion: $0.30 }
---
apiVersion: tidegate/v1
kind: Cluster
name: aws-de
spec: { region: aws/eu-central-1, podsMax: 200, startRate: 20/s }
---
apiVersion: tidegate/v1
kind: Region
name: azure/westeurope
spec: { jurisdiction: NL, area: europe, capacity: 1000000 rps, costPerMillion: $0.38 }
---
apiVersion: tidegate/v1
kind: Cluster
name: azure-nl
spec: { region: azure/westeurope, podsMax: 200, startRate: 20/s }
---
apiVersion: tidegate/v1
kind: Region
name: gcp/europe-west4
spec: { jurisdiction: NL, area: europe, capacity: 1000000 rps, costPerMillion: $0.34 }
---
apiVersion: tidegate/v1
kind: Cluster
name: gcp-nl
spec: { region: gcp/europe-west4, podsMax: 200, startRate: 20/s }
---
apiVersion: tidegate/v1
kind: Region
name: gcp/europe-west1
spec: { jurisdiction: BE, area: europe, capacity: 1000000 rps, costPerMillion: $0.18 }
---
apiVersion: tidegate/v1
kind: Cluster
name: gcp-be
spec: { region: gcp/europe-west1, podsMax: 200, startRate: 20/s }
---
apiVersion: tidegate/v1
kind: Region
name: outside/frankfurt
spec: { jurisdiction: DE, area: europe, vantageOnly: true }
---
apiVersion: tidegate/v1
kind: Vantage
name: aws-1
spec: { region: aws/eu-central-1, gossip: "192.0.2.1:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: azure-1
spec: { region: azure/westeurope, gossip: "192.0.2.2:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: gcp-1
spec: { region: gcp/europe-west4, gossip: "192.0.2.3:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: outside-1
spec: { region: outside/frankfurt, gossip: "192.0.2.4:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: outside-2
spec: { region: outside/frankfurt, gossip: "192.0.2.5:7946" }
---
apiVersion: tidegate/v1
kind: Reference
name: north
spec: { address: "198.51.100.1:443", network: north }
---
apiVersion: tidegate/v1
kind: Reference
name: south
spec: { address: "198.51.100.2:443", network: south }
---
apiVersion: tidegate/v1
kind: Reference
name: west
spec: { address: "198.51.100.3:443", network: west }
---
apiVersion: tidegate/v1
kind: ClientGroup
name: edge
spec: { area: europe, jurisdiction: DE }
---
apiVersion: tidegate/v1
kind: Rules
name: rules
spec: { settle: 5s, minDwell: 2min }
---
apiVersion: tidegate/v1
kind: Service
name: shop
spec:
  listener: { name: public, address: 0.0.0.0, port: 10000 }
  domains: [shop.example]
  routes: [{ prefix: /, timeout: 2s, perTryTimeout: 500ms, retries: 2 }]
  healthCheck: { http: { path: /healthz }, interval: 500ms, timeout: 400ms, unhealthyAfter: 2, healthyAfter: 3 }
  classes:
    - name: eu
      permitted: [DE, NL]
      match: { header: { name: x-class, value: eu } }
      clientCanSet: false
      priority: 0
      demand: { edge: 400 rps }
    - name: open
      permitted: [anywhere]
      match: { header: { name: x-class, value: open } }
      clientCanSet: false
      priority: 2
      demand: { edge: 100 rps }
---
apiVersion: tidegate/v1
kind: Placement
name: shop/eu
spec:
  target: { namespace: shop, deployment: eu, service: eu }
  perPod: 10 rps
  scaledBy: tidegate # eu
  startTime: 3s
  readyTimeout: 40s
  scaleDownAfter: 20s
---
apiVersion: tidegate/v1
kind: Placement
name: shop/open
spec:
  target: { namespace: shop, deployment: open, service: open }
  perPod: 10 rps
  scaledBy: tidegate # open
  startTime: 3s
  readyTimeout: 40s
  scaleDownAfter: 20s
---
apiVersion: tidegate/v1
kind: Placement
name: mailer
spec: { class: shop/eu, target: { namespace: shop, deployment: mailer }, replicas: 6, scaledBy: tidegate, scaleDownAfter: 20s }
