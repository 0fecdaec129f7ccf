apiVersion: tidegate/v1
kind: Scenario
name: many-services
spec:
  about: "10,000 services with a sweep; one swept endpoint fails every request, and then a provider is lost"
  alone: true
  lasts: 90s
  settles: 45s
  fleet: { providers: 3, regionsEach: 1, vantages: 5, outside: 2, endpoints: 60000, services: 10000 }
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    - { at: 48s..50s, lasts: 10s, what: errs, of: s1-p1-r1-1, share: 100 % }
    - { at: 65s..67s, lasts: 15s, what: down, of: any-provider, how: refuse }
  expect: { falseVerdicts: 0, leftWithin: 5s, verdictWithin: 3s, movedWithin: 3s }
