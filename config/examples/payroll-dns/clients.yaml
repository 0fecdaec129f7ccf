# Client groups, with the regions that host their edges and the addresses at which clients reach them. Each area has a
# second group in another cloud, which takes over the clients of the first.
#
# The addresses here and in dns.yaml are reserved for documentation. Replace them first, because probers connect to
# the edges' addresses.
apiVersion: tidegate/v1
kind: ClientGroup
name: edge-de
spec: { area: europe, jurisdiction: DE, region: aws/eu-central-1, addresses: [192.0.2.10] }
---
apiVersion: tidegate/v1
kind: ClientGroup
name: edge-nl
spec: { area: europe, jurisdiction: NL, region: gcp/europe-west4, addresses: [192.0.2.20] }
---
apiVersion: tidegate/v1
kind: ClientGroup
name: edge-us
spec: { area: america, jurisdiction: US, region: aws/us-east-1, addresses: [198.51.100.10] }
---
apiVersion: tidegate/v1
kind: ClientGroup
name: edge-us-2
spec: { area: america, jurisdiction: US, region: azure/eastus, addresses: [198.51.100.20] }
