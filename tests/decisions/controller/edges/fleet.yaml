# Three clouds, and one DNS name that leads to edges in two of them.
apiVersion: tidegate/v1
kind: Area
name: europe
spec: { rings: [[europe]] }
---
apiVersion: tidegate/v1
kind: Rules
name: rules
spec: { shareCap: 25 %, settle: 2s }
---
apiVersion: tidegate/v1
kind: Provider
name: one
spec: {}
---
apiVersion: tidegate/v1
kind: Region
name: one/a
spec: { jurisdiction: DE, area: europe, capacity: 1000 rps, costPerMillion: $0.1 }
---
apiVersion: tidegate/v1
kind: Vantage
name: one-1
spec: { region: one/a, gossip: "127.0.1.1:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: one-2
spec: { region: one/a, gossip: "127.0.1.2:7946" }
---
apiVersion: tidegate/v1
kind: Reference
name: reference-1
spec: { address: "127.0.51.1:9000", network: network-1 }
---
apiVersion: tidegate/v1
kind: Provider
name: two
spec: {}
---
apiVersion: tidegate/v1
kind: Region
name: two/a
spec: { jurisdiction: NL, area: europe, capacity: 1000 rps, costPerMillion: $0.2 }
---
apiVersion: tidegate/v1
kind: Vantage
name: two-1
spec: { region: two/a, gossip: "127.0.2.1:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: two-2
spec: { region: two/a, gossip: "127.0.2.2:7946" }
---
apiVersion: tidegate/v1
kind: Reference
name: reference-2
spec: { address: "127.0.52.1:9000", network: network-2 }
---
apiVersion: tidegate/v1
kind: Provider
name: three
spec: {}
---
apiVersion: tidegate/v1
kind: Region
name: three/a
spec: { jurisdiction: DE, area: europe, capacity: 1000 rps, costPerMillion: $0.3 }
---
apiVersion: tidegate/v1
kind: Vantage
name: three-1
spec: { region: three/a, gossip: "127.0.3.1:7946" }
---
apiVersion: tidegate/v1
kind: Vantage
name: three-2
spec: { region: three/a, gossip: "127.0.3.2:7946" }
---
apiVersion: tidegate/v1
kind: Reference
name: reference-3
spec: { address: "127.0.53.1:9000", network: network-3 }
---
apiVersion: tidegate/v1
kind: ClientGroup
name: edge-de
spec: { area: europe, jurisdiction: DE, region: one/a, addresses: [127.0.1.10] }
---
apiVersion: tidegate/v1
kind: ClientGroup
name: edge-nl
spec: { area: europe, jurisdiction: NL, region: two/a, addresses: [127.0.2.10] }
---
apiVersion: tidegate/v1
kind: ClientGroup
name: office
spec: { area: europe, jurisdiction: DE }
---
apiVersion: tidegate/v1
kind: DnsZone
name: gslb.test
spec:
  servers:
    - { name: dns-one, host: ns1.gslb.test, addresses: [127.0.1.53], region: one/a }
    - { name: dns-three, host: ns2.gslb.test, addresses: [127.0.3.53], region: three/a }
---
apiVersion: tidegate/v1
kind: DnsName
name: shop.gslb.test
spec: { host: shop.test, ttl: 5s, groups: [{ edge-de: 1, edge-nl: 1 }] }
---
apiVersion: tidegate/v1
kind: Service
name: shop
spec:
  listener: { name: public, address: 0.0.0.0, port: 10000 }
  domains: [shop.test]
  healthCheck: { http: { path: /healthz }, interval: 500ms, timeout: 400ms, unhealthyAfter: 2, healthyAfter: 3 }
  classes:
    - name: eu
      permitted: [DE, NL]
      match: { header: { name: x-class, value: eu } }
      clientCanSet: false
      priority: 0
      demand: { edge-de: 100 rps, edge-nl: 100 rps }
      providerShareMax: 100 %
      migrationCost: $0
  endpoints:
    - { region: one/a, host: 127.0.1.20, port: 8080 }
    - { region: two/a, host: 127.0.2.20, port: 8080 }
    - { region: three/a, host: 127.0.3.20, port: 8080 }
