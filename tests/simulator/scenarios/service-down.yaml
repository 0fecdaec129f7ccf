apiVersion: tidegate/v1
kind: Scenario
name: service-down
spec:
  about: "All of one service's endpoints in a region fail, three of the five there; the region stays healthy"
  lasts: 10min
  fleet: { providers: 3, regionsEach: 2, vantages: 8, outside: 2, endpoints: 30, services: 2 }
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 40s..50s, lasts: 40s, what: down, of: s1 in p1/r1 }
    - { at: 200s..210s, lasts: 40s, what: down, of: s1 in p2/r2 }
    - { at: 400s..410s, lasts: 40s, what: down, of: s1 in p3/r1 }
  expect: { falseVerdicts: 0, falseFindings: 0, verdictWithin: 4s, movedWithin: 4s }
