# Prices, all made up. Spot prices come from feeds: see `xds-server --signals FILE` and docs/how-to/cost.md.
apiVersion: tidegate/v1
kind: Economics
name: economics
spec:
  tariffs: 2026-12.3
  carbonPrice: $100 # per tonne
  carbonMethod: average-lifecycle
  paybackWindow: 4h # time for a move to repay its cost; short to show the limit, as 24h saves more on costly moves
---
apiVersion: tidegate/v1
kind: Pool
name: aws/us-east-1
spec: { listPrice: $0.36, spotShare: 80 %, spare: 10 %, power: 120 W, carbon: 380 g/kWh }
---
apiVersion: tidegate/v1
kind: Pool
name: azure/westeurope
spec: { listPrice: $0.40, spotShare: 80 %, spare: 10 %, power: 120 W, carbon: 270 g/kWh }
---
apiVersion: tidegate/v1
kind: Pool
name: gcp/europe-west4
spec: { listPrice: $0.40, spotShare: 80 %, spare: 10 %, power: 120 W, carbon: 270 g/kWh }
---
apiVersion: tidegate/v1
kind: Pool
name: gcp/europe-west1
spec: { listPrice: $0.10, power: 120 W, carbon: 110 g/kWh } # Belgium
---
apiVersion: tidegate/v1
kind: Workload
name: payroll/eu
spec: { perInstance: 5 rps, response: 4 KB, overlap: 8min }
---
apiVersion: tidegate/v1
kind: Workload
name: payroll/us
spec: { perInstance: 5 rps, response: 4 KB, overlap: 10min }
---
apiVersion: tidegate/v1
kind: Workload
name: payroll/open
spec: { perInstance: 10 rps, response: 8 KB, overlap: 10min }
