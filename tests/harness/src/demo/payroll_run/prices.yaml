# Made-up prices. Fake feeds add the spot prices, at which Azure is normally cheaper than AWS, and AWS than GCP.
apiVersion: tidegate/v1
kind: Economics
name: economics
spec: { tariffs: 2026-12.3, tick: 1s, carbonPrice: $100, carbonMethod: average-lifecycle }
---
apiVersion: tidegate/v1
kind: Pool
name: aws/eu-central-1
spec: { listPrice: $0.40, spotShare: 80 %, spare: 10 %, power: 120 W, carbon: 340 g/kWh }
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
