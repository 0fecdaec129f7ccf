# Providers, areas and regions.
#
# A provider is a failure domain. `outside` is a location outside the clouds: it serves no traffic, but its vantages
# keep probing when the clouds fail.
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

# Areas. Each lists rings of areas by increasing distance, starting with itself. Excess load spills ring by ring.
---
apiVersion: tidegate/v1
kind: Area
name: europe
spec: { rings: [[europe], [america], [asia]] }
---
apiVersion: tidegate/v1
kind: Area
name: america
spec: { rings: [[america], [europe], [asia]] }
---
apiVersion: tidegate/v1
kind: Area
name: asia
spec: { rings: [[asia], [europe, america]] }

# Regions, named provider/region like Envoy localities. `capacity` is the total that all endpoints handle at full load.
# Weights use at most `safeUtilisation` of it (80% by default). These capacities cover the loss of any one provider. AWS
# is the cheapest location that residency permits. Belgium is the cheapest overall, but serves only the classes
# permitted there.
---
apiVersion: tidegate/v1
kind: Region
name: aws/eu-central-1
spec: { jurisdiction: DE, area: europe, capacity: 240 rps, costPerMillion: $0.30 }
---
apiVersion: tidegate/v1
kind: Region
name: aws/us-east-1
spec: { jurisdiction: US, area: america, capacity: 240 rps, costPerMillion: $0.28 }
---
apiVersion: tidegate/v1
kind: Region
name: aws/ap-southeast-1
spec: { jurisdiction: SG, area: asia, capacity: 160 rps, costPerMillion: $0.34 }
---
apiVersion: tidegate/v1
kind: Region
name: azure/westeurope
spec: { jurisdiction: NL, area: europe, capacity: 240 rps, costPerMillion: $0.38 }
---
apiVersion: tidegate/v1
kind: Region
name: azure/eastus
spec: { jurisdiction: US, area: america, capacity: 240 rps, costPerMillion: $0.36 }
---
apiVersion: tidegate/v1
kind: Region
name: gcp/europe-west1
spec: { jurisdiction: BE, area: europe, capacity: 120 rps, costPerMillion: $0.18 } # Belgium: only the class `open` is permitted here
---
apiVersion: tidegate/v1
kind: Region
name: gcp/europe-west4
spec: { jurisdiction: NL, area: europe, capacity: 400 rps, costPerMillion: $0.35 }
---
apiVersion: tidegate/v1
kind: Region
name: gcp/us-east4
spec: { jurisdiction: US, area: america, capacity: 400 rps, costPerMillion: $0.33 }
---
apiVersion: tidegate/v1
kind: Region
name: gcp/asia-southeast1
spec: { jurisdiction: SG, area: asia, capacity: 160 rps, costPerMillion: $0.39 }
---
apiVersion: tidegate/v1
kind: Region
name: outside/frankfurt
spec: { jurisdiction: DE, area: europe, vantageOnly: true }
