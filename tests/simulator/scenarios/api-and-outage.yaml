apiVersion: tidegate/v1
kind: Scenario
name: api-and-outage
spec:
  about: "A region fails while its own or another provider's API is impaired; safety moves do not wait"
  lasts: 10min
  fleet: { providers: 3, regionsEach: 2, vantages: 8, outside: 2, endpoints: 24, services: 2, apis: true }
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 40s..50s, lasts: 90s, what: api, of: p1 }
    - { at: 80s..90s, lasts: 30s, what: down, of: p1/r1 }
    - { at: 230s..240s, lasts: 90s, what: api, of: p2 }
    - { at: 270s..280s, lasts: 30s, what: down, of: p3 }
    # All APIs have recovered, so traffic leaves degraded regions again.
    - { at: 450s..460s, lasts: 40s, what: errs, of: p2/r1, share: 12 % }
  expect: { falseVerdicts: 0, falseFindings: 0, falseApiTroubles: 0, apiToldWithin: 20s, verdictWithin: 4s, movedWithin: 4s, lighterWithin: 10s }
