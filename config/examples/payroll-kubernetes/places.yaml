# Providers, areas and regions. Four regions serve traffic; the others hold only probers.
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
spec: { rings: [[europe], [america]] }
---
apiVersion: tidegate/v1
kind: Area
name: america
spec: { rings: [[america], [europe]] }
---
apiVersion: tidegate/v1
kind: Region
name: aws/us-east-1
spec: { jurisdiction: US, area: america, capacity: 400 rps, costPerMillion: $0.28 }
---
apiVersion: tidegate/v1
kind: Region
name: azure/westeurope
spec: { jurisdiction: NL, area: europe, capacity: 300 rps, costPerMillion: $0.25 } # virtual machines
---
apiVersion: tidegate/v1
kind: Region
name: gcp/europe-west4
spec: { jurisdiction: NL, area: europe, capacity: 500 rps, costPerMillion: $0.35 }
---
apiVersion: tidegate/v1
kind: Region
name: gcp/europe-west1
spec: { jurisdiction: BE, area: europe, capacity: 400 rps, costPerMillion: $0.18 } # cheapest, and only for `open`
---
apiVersion: tidegate/v1
kind: Region
name: aws/eu-central-1
spec: { jurisdiction: DE, area: europe, vantageOnly: true }
---
apiVersion: tidegate/v1
kind: Region
name: azure/eastus
spec: { jurisdiction: US, area: america, vantageOnly: true }
---
apiVersion: tidegate/v1
kind: Region
name: gcp/us-east4
spec: { jurisdiction: US, area: america, vantageOnly: true }
---
apiVersion: tidegate/v1
kind: Region
name: outside/frankfurt
spec: { jurisdiction: DE, area: europe, vantageOnly: true }
