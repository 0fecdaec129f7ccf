apiVersion: tidegate/v1
kind: Scenario
name: mixed
spec:
  about: "Faults of every kind, four at a time, chosen by the seed"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  random:
    count: 8
    among:
      - { at: 40s..500s, lasts: 10s..60s, what: down, of: any-region }
      - { at: 40s..500s, lasts: 10s..60s, what: down, of: any-provider }
      - { at: 40s..500s, lasts: 10s..60s, what: down, of: any-endpoint }
      - { at: 40s..500s, lasts: 10s..60s, what: slow, of: any-region, times: 40 }
      - { at: 40s..500s, lasts: 10s..60s, what: errs, of: any-region, share: 30 % }
      - { at: 40s..500s, lasts: 10s..60s, what: crash, of: any-vantage }
      - { at: 40s..500s, lasts: 1s..20s, what: pause, of: any-vantage }
      - { at: 40s..500s, lasts: 10s..60s, what: mute, of: any-vantage }
      - { at: 40s..500s, lasts: 10s..60s, what: deaf, of: any-vantage }
      - { at: 40s..500s, lasts: 10s..60s, what: lossy, of: any-vantage, share: 20 % }
      - { at: 40s..500s, lasts: 10s..60s, what: gossip-cut, of: any-vantage }
      - { at: 40s..500s, lasts: 10s..60s, what: cut, of: any-region }
      - { at: 40s..500s, what: clock, of: any-vantage, step: 5min }
      - { at: 40s..500s, lasts: 1s..10s, what: crash, of: server }
      - { at: 40s..500s, lasts: 1s..5s, what: pause, of: everything }
  expect: { falseRegionVerdicts: 0, falseFindings: 0 }
