# Three clouds with two probers each, no outside site and no reference hosts.
apiVersion: tidegate/v1
kind: Area
name: europe
spec: { rings: [[europe]] }
---
apiVersion: tidegate/v1
kind: ClientGroup
name: edge
spec: { area: europe, jurisdiction: DE }
---
apiVersion: tidegate/v1
kind: Provider
name: aws
spec: {}
---
apiVersion: tidegate/v1
kind: Region
name: aws/eu-central-1
spec: { jurisdiction: DE, area: europe, capacity: 200 rps, costPerMillion: $0.30 }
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
kind: Provider
name: azure
spec: {}
---
apiVersion: tidegate/v1
kind: Region
name: azure/germanywestcentral
spec: { jurisdiction: DE, area: europe, capacity: 200 rps, costPerMillion: $0.34 }
---
apiVersion: tidegate/v1
kind: Vantage
name: azure-1
spec: { region: azure/germanywestcentral, gossip: "10.1.1.1:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: azure-2
spec: { region: azure/germanywestcentral, gossip: "10.1.1.2:7946" }
---
apiVersion: tidegate/v1
kind: Provider
name: gcp
spec: {}
---
apiVersion: tidegate/v1
kind: Region
name: gcp/europe-west3
spec: { jurisdiction: DE, area: europe, capacity: 200 rps, costPerMillion: $0.38 }
---
apiVersion: tidegate/v1
kind: Vantage
name: gcp-1
spec: { region: gcp/europe-west3, gossip: "10.1.2.1:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: gcp-2
spec: { region: gcp/europe-west3, gossip: "10.1.2.2:7946" }
---
apiVersion: tidegate/v1
kind: Service
name: web
spec:
  listener: { name: public, address: 0.0.0.0, port: 10000 }
  domains: [web.example]
  routes: [{ prefix: /, timeout: 2s, perTryTimeout: 250ms, retries: 3 }]
  healthCheck: { http: { path: /healthz }, interval: 500ms, timeout: 400ms, unhealthyAfter: 2, healthyAfter: 3 }
  classes:
    - name: all
      permitted: [anywhere]
      match: { header: { name: x-class, value: all } }
      clientCanSet: false
      priority: 0
      demand: { edge: 100 rps }
      providerShareMax: 60 %
      migrationCost: $0
  endpoints:
    - { region: aws/eu-central-1, host: 10.2.0.1, port: 8080 }
    - { region: aws/eu-central-1, host: 10.2.0.2, port: 8080 }
    - { region: azure/germanywestcentral, host: 10.2.1.1, port: 8080 }
    - { region: azure/germanywestcentral, host: 10.2.1.2, port: 8080 }
    - { region: gcp/europe-west3, host: 10.2.2.1, port: 8080 }
    - { region: gcp/europe-west3, host: 10.2.2.2, port: 8080 }
