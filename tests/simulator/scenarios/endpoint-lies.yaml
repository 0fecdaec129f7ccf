apiVersion: tidegate/v1
kind: Scenario
name: endpoint-lies
spec:
  about: "One endpoint in four fails requests but passes its health check; only that endpoint is removed"
  lasts: 10min
  fleet: { providers: 3, regionsEach: 2, vantages: 8, endpoints: 24 }
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 40s..50s, lasts: 40s, what: lies, of: any-endpoint, share: 100 % }
    - { at: 240s..250s, lasts: 40s, what: lies, of: any-endpoint, share: 30 % }
  expect: { falseVerdicts: 0, falseFindings: 0, leftWithin: 10s, moves: 0 }
