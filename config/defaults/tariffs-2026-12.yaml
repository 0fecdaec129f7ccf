# List prices in US dollars for the US and Europe; Asia, Oceania and South America cost more. A fleet selects this table
# with `tariffs: 2026-12`, and can override rows with documents of the same form.
#
# Five rows match a copy of the provider's page from that date. The others are `unverified`: they come from third-party
# comparisons or from memory, `source` is where to check them, and `date` is that of the comparison or of this table.
#
# The prices in this file never change. Newer prices go in a new file.
---
apiVersion: tidegate/v1
kind: Tariff
name: aws
spec:
  baseVolume: 100 GB # the free allowance is per account, and is assumed to be used up
  internet:
    price: $0
    tiers:
      - { from: 100 GB, price: $0.09 }
      - { from: 10 TB, price: $0.085 }
      - { from: 50 TB, price: $0.07 }
      - { from: 150 TB, price: $0.05 }
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-01-01
    unverified: true
  sameArea:
    price: $0.02
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-25
    unverified: true
  otherArea: # from other continents, the price is $0.08 to $0.147
    price: $0.02
    source: https://aws.amazon.com/ec2/pricing/on-demand/
    date: 2026-12-25
    unverified: true
  nat:
    price: $0.045
    source: https://aws.amazon.com/vpc/pricing/
    date: 2026-09-20
  natGateway:
    price: $0.045
    source: https://aws.amazon.com/vpc/pricing/
    date: 2026-09-20
  dns:
    price: $0.40
    source: https://aws.amazon.com/route53/pricing/
    date: 2026-12-25
    unverified: true
  address:
    price: $0.005
    source: https://aws.amazon.com/vpc/pricing/
    date: 2026-12-25
    unverified: true
  snapshot:
    price: $0.05
    source: https://aws.amazon.com/ebs/pricing/
    date: 2026-12-25
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: azure
spec:
  baseVolume: 100 GB # the free allowance is per account, and is assumed to be used up
  internet:
    price: $0
    tiers:
      - { from: 100 GB, price: $0.087 }
      - { from: 10 TB, price: $0.083 }
      - { from: 50 TB, price: $0.07 }
      - { from: 150 TB, price: $0.05 }
    source: https://azure.microsoft.com/pricing/details/bandwidth/
    date: 2026-01-01
    unverified: true
  sameArea:
    price: $0.02
    source: https://azure.microsoft.com/pricing/details/bandwidth/
    date: 2026-12-25
    unverified: true
  otherArea:
    price: $0.05
    source: https://azure.microsoft.com/pricing/details/bandwidth/
    date: 2026-12-25
    unverified: true
  nat:
    price: $0.045
    source: https://azure.microsoft.com/pricing/details/azure-nat-gateway/
    date: 2026-12-25
    unverified: true
  natGateway:
    price: $0.045
    source: https://azure.microsoft.com/pricing/details/azure-nat-gateway/
    date: 2026-12-25
    unverified: true
  dns:
    price: $0.40
    source: https://azure.microsoft.com/pricing/details/dns/
    date: 2026-12-25
    unverified: true
  address:
    price: $0.005
    source: https://azure.microsoft.com/pricing/details/ip-addresses/
    date: 2026-12-25
    unverified: true
  snapshot:
    price: $0.05
    source: https://azure.microsoft.com/pricing/details/managed-disks/
    date: 2026-12-25
    unverified: true
---
apiVersion: tidegate/v1
kind: Tariff
name: gcp
spec:
  internet: # Premium Tier
    price: $0.12
    tiers:
      - { from: 1 TB, price: $0.11 }
      - { from: 10 TB, price: $0.08 }
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-09-20
  sameArea:
    price: $0.02
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-25
    unverified: true
  otherArea:
    price: $0.05
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-25
    unverified: true
  nat:
    price: $0.045
    source: https://cloud.google.com/nat/pricing
    date: 2026-10-16
  natGateway: # derived from $0.0014 per instance, for 32 instances
    price: $0.0448
    source: https://cloud.google.com/nat/pricing
    date: 2026-10-16
    unverified: true
  dns:
    price: $0.40
    source: https://cloud.google.com/dns/pricing
    date: 2026-09-20
  address:
    price: $0.005
    source: https://cloud.google.com/vpc/network-pricing
    date: 2026-12-25
    unverified: true
  snapshot:
    price: $0.05
    source: https://cloud.google.com/compute/disks-image-pricing
    date: 2026-12-25
    unverified: true
