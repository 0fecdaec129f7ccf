apiVersion: tidegate/v1
kind: Scenario
name: endpoint-down
spec:
  about: "Individual endpoints fail and their siblings take the load"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 40s..50s, lasts: 40s, what: down, of: any-endpoint }
    - { at: 200s..210s, lasts: 40s, what: down, of: any-endpoint }
    - { at: 400s..410s, lasts: 40s, what: down, of: any-endpoint }
  expect: { falseVerdicts: 0, falseFindings: 0 }
