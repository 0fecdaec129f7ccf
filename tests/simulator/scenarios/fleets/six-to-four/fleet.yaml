# One service in two regions of two clouds. The larger region has 60% of everything.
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
spec: { jurisdiction: DE, area: europe, capacity: 600 rps, costPerMillion: $0.30 }
---
apiVersion: tidegate/v1
kind: Region
name: azure/westeurope
spec: { jurisdiction: NL, area: europe, capacity: 400 rps, costPerMillion: $0.38 }
---
apiVersion: tidegate/v1
kind: Region
name: outside/frankfurt
spec: { jurisdiction: DE, area: europe, vantageOnly: true }
---
apiVersion: tidegate/v1
kind: ClientGroup
name: edge-de
spec: { area: europe, jurisdiction: DE }
---
apiVersion: tidegate/v1
kind: Vantage
name: aws-1
spec: { region: aws/eu-central-1, gossip: "10.1.0.1:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: aws-2
spec: { region: aws/eu-central-1, gossip: "10.1.0.2:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: azure-1
spec: { region: azure/westeurope, gossip: "10.1.1.1:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: azure-2
spec: { region: azure/westeurope, gossip: "10.1.1.2:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: outside-1
spec: { region: outside/frankfurt, gossip: "10.1.2.1:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: outside-2
spec: { region: outside/frankfurt, gossip: "10.1.2.2:7946" }
---
apiVersion: tidegate/v1
kind: Reference
name: reference-1
spec: { address: "10.3.0.1:9000", network: north }
---
apiVersion: tidegate/v1
kind: Reference
name: reference-2
spec: { address: "10.3.1.1:9000", network: south }
---
apiVersion: tidegate/v1
kind: Reference
name: reference-3
spec: { address: "10.3.2.1:9000", network: west }
---
apiVersion: tidegate/v1
kind: Service
name: payroll
spec:
  listener: { name: public, address: 0.0.0.0, port: 10000 }
  domains: [payroll.example]
  routes: [{ prefix: /, timeout: 2s, perTryTimeout: 250ms, retries: 3 }]
  healthCheck: { http: { path: /healthz }, interval: 500ms, timeout: 400ms, unhealthyAfter: 2, healthyAfter: 3 }
  classes:
    - name: eu
      permitted: [DE, NL]
      match: { header: { name: x-residency-class, value: eu } }
      clientCanSet: false
      priority: 0
      demand: { edge-de: 300 rps }
      providerShareMax: 60 %
      migrationCost: $0
  endpoints:
    - { region: aws/eu-central-1, host: 10.2.0.1, port: 8080 }
    - { region: aws/eu-central-1, host: 10.2.0.2, port: 8080 }
    - { region: aws/eu-central-1, host: 10.2.0.3, port: 8080 }
    - { region: azure/westeurope, host: 10.2.1.1, port: 8080 }
    - { region: azure/westeurope, host: 10.2.1.2, port: 8080 }
