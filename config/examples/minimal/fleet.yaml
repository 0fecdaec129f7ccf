# One service in two clouds, with one prober in each. Every key that has a default is left out.
apiVersion: tidegate/v1
kind: Provider
name: aws
---
apiVersion: tidegate/v1
kind: Provider
name: azure
---
apiVersion: tidegate/v1
kind: Area
name: europe
spec: { rings: [[europe]] }
---
apiVersion: tidegate/v1
kind: Region
name: aws/eu-west-1
spec: { jurisdiction: IE, area: europe, capacity: 200 rps, costPerMillion: $0.30 }
---
apiVersion: tidegate/v1
kind: Region
name: azure/westeurope
spec: { jurisdiction: NL, area: europe, capacity: 200 rps, costPerMillion: $0.40 }
---
apiVersion: tidegate/v1
kind: ClientGroup
name: edge
spec: { area: europe, jurisdiction: NL }
---
# Without `classes`, any country may serve the service.
apiVersion: tidegate/v1
kind: Service
name: shop
spec:
  listener: { name: public, address: 127.0.0.1, port: 10000 }
  healthCheck:
    http: { path: /healthz }
  endpoints:
    - { region: aws/eu-west-1, host: 127.0.11.11, port: 8080 }
    - { region: azure/westeurope, host: 127.0.21.11, port: 8080 }
---
apiVersion: tidegate/v1
kind: Vantage
name: aws-1
spec: { region: aws/eu-west-1, gossip: "127.0.11.101:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: azure-1
spec: { region: azure/westeurope, gossip: "127.0.21.101:7946" }
