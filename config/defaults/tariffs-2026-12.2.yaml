# Changes to the edition 2026-12: traffic between zones, and transfer prices of regions outside the US and Europe. A
# fleet selects it with `tariffs: 2026-12.2`. Other regions, and other items, have their provider's prices.
#
# Every row is `unverified`, and `source` is where to check it. AWS's rows agree with Infracost's test data. Azure's and
# Google's come from third-party comparisons or from memory. Google charges internet egress by destination; its rows
# assume clients on the region's own continent.
#
# The prices in this file never change. Newer prices go in a new file.
---
apiVersion: tidegate/v1
kind: Tariff
name: aws
spec:
  betweenZones: # $0.01 for the sender and $0.01 for the receiver
    price: $0.02
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: aws/us-east-1
spec:
  toRegion:
    aws/us-east-2:
      price: $0.01
      source: https://aws.amazon.com/ec2/pricing/on-demand/
      date: 2026-12-28
      unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: aws/us-east-2
spec:
  toRegion:
    aws/us-east-1:
      price: $0.01
      source: https://aws.amazon.com/ec2/pricing/on-demand/
      date: 2026-12-28
      unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: aws/af-south-1
spec:
  internet:
    price: $0
    tiers:
      - { from: 100 GB, price: $0.154 }
      - { from: 10 TB, price: $0.147 }
      - { from: 50 TB, price: $0.126 }
      - { from: 150 TB, price: $0.112 }
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  sameArea:
    price: $0.147
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  otherArea:
    price: $0.147
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: aws/ap-northeast-1
spec:
  alsoFor: [aws/ap-northeast-3]
  internet:
    price: $0
    tiers:
      - { from: 100 GB, price: $0.114 }
      - { from: 10 TB, price: $0.089 }
      - { from: 50 TB, price: $0.086 }
      - { from: 150 TB, price: $0.084 }
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  sameArea:
    price: $0.09
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  otherArea:
    price: $0.09
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: aws/ap-northeast-2
spec:
  internet:
    price: $0
    tiers:
      - { from: 100 GB, price: $0.126 }
      - { from: 10 TB, price: $0.122 }
      - { from: 50 TB, price: $0.117 }
      - { from: 150 TB, price: $0.108 }
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  sameArea:
    price: $0.08
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  otherArea:
    price: $0.08
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: aws/ap-south-1
spec:
  internet:
    price: $0
    tiers:
      - { from: 100 GB, price: $0.1093 }
      - { from: 10 TB, price: $0.085 }
      - { from: 50 TB, price: $0.082 }
      - { from: 150 TB, price: $0.08 }
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  sameArea:
    price: $0.086
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  otherArea:
    price: $0.086
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: aws/ap-southeast-1
spec:
  alsoFor: [aws/ap-east-1]
  internet:
    price: $0
    tiers:
      - { from: 100 GB, price: $0.12 }
      - { from: 10 TB, price: $0.085 }
      - { from: 50 TB, price: $0.082 }
      - { from: 150 TB, price: $0.08 }
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  sameArea:
    price: $0.09
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  otherArea:
    price: $0.09
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: aws/ap-southeast-2
spec:
  internet:
    price: $0
    tiers:
      - { from: 100 GB, price: $0.114 }
      - { from: 10 TB, price: $0.098 }
      - { from: 50 TB, price: $0.094 }
      - { from: 150 TB, price: $0.092 }
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  sameArea:
    price: $0.098
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  otherArea:
    price: $0.098
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: aws/me-south-1
spec:
  internet:
    price: $0
    tiers:
      - { from: 100 GB, price: $0.117 }
      - { from: 10 TB, price: $0.1105 }
      - { from: 50 TB, price: $0.091 }
      - { from: 150 TB, price: $0.065 }
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  sameArea:
    price: $0.1105
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  otherArea:
    price: $0.1105
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: aws/sa-east-1
spec:
  internet:
    price: $0
    tiers:
      - { from: 100 GB, price: $0.15 }
      - { from: 10 TB, price: $0.138 }
      - { from: 50 TB, price: $0.126 }
      - { from: 150 TB, price: $0.114 }
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  sameArea:
    price: $0.138
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  otherArea:
    price: $0.138
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: aws/us-gov-east-1
spec:
  alsoFor: [aws/us-gov-west-1]
  internet:
    price: $0
    tiers:
      - { from: 100 GB, price: $0.155 }
      - { from: 10 TB, price: $0.115 }
      - { from: 50 TB, price: $0.09 }
      - { from: 150 TB, price: $0.065 }
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  sameArea:
    price: $0.03
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
  otherArea:
    price: $0.03
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: azure
spec:
  betweenZones:
    price: $0
    source: https://azure.microsoft.com/pricing/details/bandwidth/
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: azure/southeastasia
spec:
  alsoFor:
    - azure/australiacentral
    - azure/australiaeast
    - azure/australiasoutheast
    - azure/centralindia
    - azure/eastasia
    - azure/israelcentral
    - azure/japaneast
    - azure/japanwest
    - azure/koreacentral
    - azure/koreasouth
    - azure/qatarcentral
    - azure/southafricanorth
    - azure/southindia
    - azure/uaenorth
    - azure/westindia
  internet:
    price: $0
    tiers:
      - { from: 100 GB, price: $0.12 }
      - { from: 10 TB, price: $0.085 }
      - { from: 50 TB, price: $0.082 }
      - { from: 150 TB, price: $0.08 }
    source: https://azure.microsoft.com/pricing/details/bandwidth/
    date: 2026-12-28
    unverified: true
  sameArea:
    price: $0.08
    source: https://azure.microsoft.com/pricing/details/bandwidth/
    date: 2026-12-28
    unverified: true
  otherArea:
    price: $0.08
    source: https://azure.microsoft.com/pricing/details/bandwidth/
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: azure/brazilsouth
spec:
  alsoFor: [azure/brazilsoutheast]
  internet:
    price: $0
    tiers:
      - { from: 100 GB, price: $0.181 }
      - { from: 10 TB, price: $0.175 }
      - { from: 50 TB, price: $0.17 }
      - { from: 150 TB, price: $0.16 }
    source: https://azure.microsoft.com/pricing/details/bandwidth/
    date: 2026-12-28
    unverified: true
  sameArea:
    price: $0.16
    source: https://azure.microsoft.com/pricing/details/bandwidth/
    date: 2026-12-28
    unverified: true
  otherArea:
    price: $0.16
    source: https://azure.microsoft.com/pricing/details/bandwidth/
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: gcp
spec:
  internet:
    price: $0.12
    tiers:
      - { from: 1 TB, price: $0.11 }
      - { from: 10 TB, price: $0.085 }
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-28
    unverified: true
  betweenZones:
    price: $0.01
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: gcp/asia-southeast1
spec:
  alsoFor: [gcp/asia-east1, gcp/asia-east2, gcp/asia-northeast1, gcp/asia-northeast2, gcp/asia-south1, gcp/asia-south2]
  sameArea:
    price: $0.08
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-28
    unverified: true
  otherArea:
    price: $0.08
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: gcp/asia-northeast3
spec:
  internet:
    price: $0.19
    tiers:
      - { from: 1 TB, price: $0.18 }
      - { from: 10 TB, price: $0.15 }
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-28
    unverified: true
  sameArea:
    price: $0.08
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-28
    unverified: true
  otherArea:
    price: $0.08
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: gcp/australia-southeast1
spec:
  alsoFor: [gcp/australia-southeast2]
  internet:
    price: $0.19
    tiers:
      - { from: 1 TB, price: $0.18 }
      - { from: 10 TB, price: $0.15 }
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-28
    unverified: true
  sameArea:
    price: $0.08
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-28
    unverified: true
  otherArea:
    price: $0.10
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-28
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: gcp/southamerica-east1
spec:
  alsoFor: [gcp/southamerica-west1]
  internet:
    price: $0.19
    tiers:
      - { from: 1 TB, price: $0.18 }
      - { from: 10 TB, price: $0.15 }
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-28
    unverified: true
  sameArea:
    price: $0.14
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-28
    unverified: true
  otherArea:
    price: $0.14
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-28
    unverified: true
