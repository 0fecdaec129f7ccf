# Adds cost evaluation to the `payroll` example. The other files here are links to it, so copy with `cp -rL`. The
# figures are made up. Spot prices come from feeds: see `xds-server --signals FILE` and docs/how-to/cost.md.
apiVersion: tidegate/v1
kind: Economics
name: economics
spec:
  tariffs: 2026-12.3 # egress, NAT, DNS, addresses and snapshots of aws, azure and gcp
  carbonPrice: $100 # per tonne
  carbonMethod: average-lifecycle
  paybackWindow: 4h # time for a move to repay its cost; short to show the limit, as 24h saves more on costly moves

# Pools: the instances in each region. Price and carbon values apply until a feed overrides them.
---
apiVersion: tidegate/v1
kind: Pool
name: aws/eu-central-1
spec: { listPrice: $0.40, spotShare: 80 %, spare: 10 %, power: 120 W, carbon: 350 g/kWh }
---
apiVersion: tidegate/v1
kind: Pool
name: aws/us-east-1
spec: { listPrice: $0.36, spotShare: 80 %, spare: 10 %, power: 120 W, carbon: 380 g/kWh }
---
apiVersion: tidegate/v1
kind: Pool
name: aws/ap-southeast-1
spec: { listPrice: $0.44, spotShare: 80 %, spare: 10 %, power: 120 W, carbon: 480 g/kWh }
---
apiVersion: tidegate/v1
kind: Pool
name: azure/westeurope
spec: { listPrice: $0.40, spotShare: 80 %, spare: 10 %, power: 120 W, carbon: 270 g/kWh }
---
apiVersion: tidegate/v1
kind: Pool
name: azure/eastus
spec: { listPrice: $0.38, spotShare: 80 %, spare: 10 %, power: 120 W, carbon: 380 g/kWh }
---
apiVersion: tidegate/v1
kind: Pool
name: gcp/europe-west4
spec: { listPrice: $0.40, spotShare: 80 %, spare: 10 %, power: 120 W, carbon: 270 g/kWh }
---
apiVersion: tidegate/v1
kind: Pool
name: gcp/us-east4
spec: { listPrice: $0.38, spotShare: 80 %, spare: 10 %, power: 120 W, carbon: 380 g/kWh }
---
apiVersion: tidegate/v1
kind: Pool
name: gcp/asia-southeast1
spec: { listPrice: $0.46, spotShare: 80 %, spare: 10 %, power: 120 W, carbon: 480 g/kWh }
---
apiVersion: tidegate/v1
kind: Pool
name: gcp/europe-west1
spec: { listPrice: $0.10, power: 120 W, carbon: 110 g/kWh } # Belgium: cheapest, greenest, and forbidden to most classes

# Workloads: the resources that a class consumes. A class without one uses `costPerMillion`.
---
apiVersion: tidegate/v1
kind: Workload
name: payroll/eu
spec:
  perInstance: 5 rps
  response: 4 KB # per request
  nat: 512 B # per request: calls to banks
  dnsShare: 2 %
  addresses: 2
  volume: 1 GB # a cache, which a move copies
  replicas: [aws/eu-central-1]
  replicationPerHour: 200 MB
  overlap: 8min # how long a move runs in both the old and the new region
---
apiVersion: tidegate/v1
kind: Workload
name: payroll/us-ca
spec: { perInstance: 5 rps, response: 4 KB, overlap: 10min }
---
apiVersion: tidegate/v1
kind: Workload
name: payroll/us
spec: { perInstance: 5 rps, response: 4 KB, overlap: 10min }
---
apiVersion: tidegate/v1
kind: Workload
name: payroll/apac
spec: { perInstance: 5 rps, response: 4 KB, overlap: 10min }
---
apiVersion: tidegate/v1
kind: Workload
name: payroll/open
spec: { perInstance: 10 rps, response: 8 KB, overlap: 10min }
---
apiVersion: tidegate/v1
kind: Budget
name: payroll
spec: { moves: $200, total: $15000 } # in a calendar month
