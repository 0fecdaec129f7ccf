apiVersion: tidegate/v1
kind: Scenario
name: api-trouble
spec:
  about: "A provider's API fails while its workloads keep running; its traffic stays and voluntary moves wait"
  lasts: 10min
  fleet: { providers: 3, regionsEach: 2, vantages: 8, outside: 2, endpoints: 24, services: 2, apis: true }
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 40s..60s, lasts: 60s, what: api, of: any-provider }
    # Traffic would normally leave a degraded region here. It fails passive health checks for 60 s after its last error,
    # and the API outage lasts longer than that.
    - { at: 150s..160s, lasts: 190s, what: api, of: p1 }
    - { at: 190s..210s, lasts: 40s, what: errs, of: p1/r1, share: 12 % }
    - { at: 430s..450s, lasts: 60s, what: api, of: any-provider }
    - { at: 460s..470s, lasts: 30s, what: mute, of: any-vantage }
  expect: { falseVerdicts: 0, falseFindings: 0, falseApiTroubles: 0, moves: 0, apiToldWithin: 20s }
