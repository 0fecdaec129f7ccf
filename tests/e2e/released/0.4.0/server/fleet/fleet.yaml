apiVersion: tidegate/v1
kind: Provider
name: one
spec: {}
---
apiVersion: tidegate/v1
kind: Provider
name: outside
spec: {}
---
apiVersion: tidegate/v1
kind: Provider
name: two
spec: {}
---
apiVersion: tidegate/v1
kind: Area
name: europe
spec: {"rings": [["europe"]]}
---
apiVersion: tidegate/v1
kind: ClientGroup
name: edge-de
spec: {"area": "europe", "jurisdiction": "DE", "region": "outside/x", "addresses": ["127.0.98.30"]}
---
apiVersion: tidegate/v1
kind: Region
name: one/a
spec: {"jurisdiction": "DE", "area": "europe", "capacity": "1000 rps", "safeUtilisation": "80 %", "costPerMillion": "$0.20"}
---
apiVersion: tidegate/v1
kind: Region
name: two/b
spec: {"jurisdiction": "NL", "area": "europe", "capacity": "1000 rps", "safeUtilisation": "80 %", "costPerMillion": "$0.30"}
---
apiVersion: tidegate/v1
kind: Region
name: two/c
spec: {"jurisdiction": "FR", "area": "europe", "capacity": "1000 rps", "safeUtilisation": "80 %", "costPerMillion": "$0.40"}
---
apiVersion: tidegate/v1
kind: Region
name: outside/x
spec: {"jurisdiction": "DE", "area": "europe", "vantageOnly": true}
---
apiVersion: tidegate/v1
kind: Vantage
name: one-1
spec: {"region": "one/a", "gossip": "127.0.98.21:17946"}
---
apiVersion: tidegate/v1
kind: Vantage
name: two-1
spec: {"region": "two/b", "gossip": "127.0.98.22:17946"}
---
apiVersion: tidegate/v1
kind: Vantage
name: outside-1
spec: {"region": "outside/x", "gossip": "127.0.98.23:17946"}
---
apiVersion: tidegate/v1
kind: Vantage
name: outside-2
spec: {"region": "outside/x", "gossip": "127.0.98.24:17946"}
---
apiVersion: tidegate/v1
kind: Reference
name: ref-0
spec: {"address": "127.0.98.11:18080", "network": "net-0"}
---
apiVersion: tidegate/v1
kind: Reference
name: ref-1
spec: {"address": "127.0.98.12:18080", "network": "net-1"}
---
apiVersion: tidegate/v1
kind: Reference
name: ref-2
spec: {"address": "127.0.98.13:18080", "network": "net-2"}
---
apiVersion: tidegate/v1
kind: Rules
name: rules
spec: {"settle": "500ms", "minDwell": "1s", "upAfter": "1500ms"}
---
apiVersion: tidegate/v1
kind: Service
name: shop
spec: {"listener": {"name": "public", "address": "127.0.98.30", "port": 18000}, "domains": ["shop.test"], "routes": [{"prefix": "/", "timeout": "2s", "retries": 2}], "healthCheck": {"http": {"path": "/healthz"}, "interval": "1s", "timeout": "1s", "unhealthyAfter": 2, "healthyAfter": 2}, "classes": [{"name": "eu", "permitted": ["DE", "NL", "FR"], "match": {"header": {"name": "x-class", "value": "eu"}}, "clientCanSet": false, "priority": 0, "demand": {"edge-de": "100 rps"}, "providerShareMax": "60 %", "migrationCost": "$0"}], "endpoints": [{"name": "shop-a", "region": "one/a", "host": "127.0.98.1", "port": 18080}, {"name": "shop-b", "region": "two/b", "host": "127.0.98.2", "port": 18080}, {"name": "shop-c", "region": "two/c", "host": "127.0.98.3", "port": 18080}]}
---
apiVersion: tidegate/v1
kind: DnsName
name: eu.gslb.shop.test
spec: {"host": "shop.test", "ttl": "20s", "groups": [{"edge-de": 1}]}
---
apiVersion: tidegate/v1
kind: DnsZone
name: gslb.shop.test
spec: {"servers": [{"name": "dns-1", "host": "ns1.gslb.shop.test", "addresses": ["127.0.98.51"], "region": "one/a"}, {"name": "dns-2", "host": "ns2.gslb.shop.test", "addresses": ["127.0.98.52"], "region": "two/c"}]}
