# Sets the keys that the revision encodes in binary, with values that differ, so that swapping two changes the hash.
# Its revision comes from release 0.4.0. Do not edit it.
apiVersion: tidegate/v1
kind: Provider
name: aws
spec:
  apiStatus: { url: "https://status.test/aws", interval: 6s, timeout: 2s, unhealthyAfter: 4, healthyAfter: 5 }
---
apiVersion: tidegate/v1
kind: Fleet
name: shop
spec:
  providers: [azure]
  areas:
    europe: { rings: [[europe], [america]] }
    america: { rings: [[america], [europe]] }
  regions:
    aws/eu-west-1: { jurisdiction: IE, area: europe, zone: a, capacity: 900 rps, costPerMillion: $0.30 }
    azure/westeurope: { jurisdiction: NL, area: europe, capacity: 800 rps, safeUtilisation: 70 %, costPerMillion: $0.40 }
    azure/eastus: { jurisdiction: US, area: america, vantageOnly: true }
  clientGroups: { edge: { area: europe, jurisdiction: NL } }
  vantages:
    aws-1: { region: aws/eu-west-1, gossip: 127.0.11.101:7946 }
    azure-1: { region: azure/eastus, gossip: 127.0.21.101:7946 }
  services:
    shop:
      listener: { name: public, address: 127.0.0.1, port: 10000 }
      domains: [shop.test]
      routes: [{ prefix: /, timeout: 2s, perTryTimeout: 250ms, retries: 3 }]
      healthCheck:
        http: { path: /healthz, tls: true, host: check.test }
        interval: 700ms
        timeout: 600ms
        unhealthyAfter: 2
        healthyAfter: 6
        userPath: { path: /cart, host: user.test, header: { name: x-probe, value: cart }, interval: 3s, timeout: 900ms }
      endpoints:
        - { region: aws/eu-west-1, host: 127.0.11.11, port: 8080, name: first }
        - { region: azure/westeurope, host: 127.0.21.11, port: 8081 }
    ledger:
      listener: { name: internal, address: 127.0.0.1, port: 10001 }
      healthCheck: { grpc: { service: ledger.v1.Ledger, host: ledger.test } }
      endpoints: [{ region: aws/eu-west-1, host: 127.0.11.12, port: 9000 }]
    app:
      listener:
        name: secure
        address: 127.0.0.1
        port: 10443
        tls: { certificates: [{ certificateFile: /tls/app.pem }], clientValidation: { caFile: /tls/ca.pem, optional: true } }
      domains: ["*.app.test"]
      jwt:
        issuer: https://id.test
        audiences: [app]
        jwks: { keys: [{ kty: OKP, crv: Ed25519, kid: k1, x: 11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo }] }
      unmatched: header
      classes:
        - name: header
          permitted: [IE, NL]
          match: { header: { name: x-class, value: eu } }
          clientCanSet: true
          priority: 2
          demand: { edge: 20 rps }
          providerShareMax: 60 %
          migrationCost: $3
        - { name: host, permitted: [IE, NL], match: { host: eu.app.test } }
        - { name: path, permitted: [IE, NL], match: { pathPrefix: /eu } }
        - { name: certificate, permitted: [IE, NL], match: { clientCertificate: "spiffe://a/eu/*" } }
        - { name: claim, permitted: [IE, NL], match: { jwtClaim: { name: region, value: eu } } }
      endpoints:
        - { region: aws/eu-west-1, host: 127.0.11.13, port: 8443 }
        - { region: azure/westeurope, host: 127.0.21.13, port: 8443 }
  economics: { tariffs: 2026-12.3, carbonPrice: $100, carbonMethod: average-lifecycle, tick: 20s, hour: 30min }
---
apiVersion: tidegate/v1
kind: Reference
name: north
spec: { address: "127.0.41.1:443", network: north-net }
---
apiVersion: tidegate/v1
kind: Reference
name: south
spec: { address: "127.0.42.1:443", network: south-net }
---
apiVersion: tidegate/v1
kind: Reference
name: west
spec: { address: "127.0.43.1:443", network: west-net }
---
apiVersion: tidegate/v1
kind: Rules
name: rules
spec:
  minRegionsOn: 2
  shareCap: 25 %
  settle: 11s
  minDwell: 31min
  reportFresh: 4s
  massFailureWindow: 61s
  unknownAlarm: 62s
  upAfter: 5s
  economicMargin: 6 %
  freeze: [{ from: 2026-12-24T00:00:00Z, until: 2026-12-27T00:00:00Z, reason: holidays }]
---
apiVersion: tidegate/v1
kind: Pool
name: aws/eu-west-1
spec: { listPrice: $0.41, spotShare: 80 %, spare: 10 %, power: 120 W, carbon: 350 g/kWh }
---
apiVersion: tidegate/v1
kind: Pool
name: azure/westeurope
spec: { listPrice: $0.42, power: 110 W, carbon: 300 g/kWh }
---
apiVersion: tidegate/v1
kind: Workload
name: app/header
spec:
  perInstance: 5 rps
  response: 4 KB
  nat: 512 B
  behindNat: true
  dnsShare: 2 %
  addresses: 3
  volume: 1 GB
  replicas: [aws/eu-west-1]
  replicationPerHour: 200 MB
  replicationCpu: 7 %
  overlap: 8min
  latencyPrice: $0.01
  rttMax: 90ms
  rttMeanMax: 50ms
---
apiVersion: tidegate/v1
kind: Budget
name: app
spec: { moves: $200, total: $9000 }
