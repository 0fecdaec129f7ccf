# Vantages probe every endpoint and gossip the results. Each cloud has two, in different regions, and two are outside,
# so the survivors can detect the loss of one or two clouds. A verdict needs vantages in two providers.
apiVersion: tidegate/v1
kind: Vantage
name: aws-1
spec: { region: aws/eu-central-1, gossip: "127.0.11.101:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: aws-2
spec: { region: aws/us-east-1, gossip: "127.0.12.101:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: azure-1
spec: { region: azure/westeurope, gossip: "127.0.21.101:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: azure-2
spec: { region: azure/eastus, gossip: "127.0.22.101:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: gcp-1
spec: { region: gcp/europe-west1, gossip: "127.0.31.101:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: gcp-2
spec: { region: gcp/us-east4, gossip: "127.0.33.101:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: outside-1
spec: { region: outside/frankfurt, gossip: "127.0.41.101:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: outside-2
spec: { region: outside/frankfurt, gossip: "127.0.41.102:7946" }

# References: hosts outside the fleet, in three networks. A vantage confirms its own connectivity by reaching two of
# them in different networks. If it cannot, it does not vote.
---
apiVersion: tidegate/v1
kind: Reference
name: reference-1
spec: { address: "127.0.51.1:9000", network: north }
---
apiVersion: tidegate/v1
kind: Reference
name: reference-2
spec: { address: "127.0.52.1:9000", network: south }
---
apiVersion: tidegate/v1
kind: Reference
name: reference-3
spec: { address: "127.0.53.1:9000", network: west }
