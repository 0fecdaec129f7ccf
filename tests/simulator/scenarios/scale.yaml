apiVersion: tidegate/v1
kind: Scenario
name: scale
spec:
  about: "200 vantages and 2,000 endpoints; a third fails at once"
  alone: true
  lasts: 2min
  fleet: { providers: 3, regionsEach: 4, vantages: 200, outside: 8, endpoints: 2000, services: 4 }
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    - { at: 70s..75s, lasts: 30s, what: down, of: any-provider, how: refuse }
  expect: { falseVerdicts: 0, verdictP99: 5s, steadyBytes: 1500, lossBytes: 10000 }
