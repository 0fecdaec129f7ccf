apiVersion: tidegate/v1
kind: Scenario
name: far
spec:
  about: "Intercontinental latency with 5% burst loss; distance alone causes no false verdict"
  lasts: 10min
  network:
    delay: 1ms
    latency: { matrix: latency/invented.csv }
    jitter: 5ms
    bursts: { mean: 5 %, lasts: 150ms, loss: 60 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 60s..80s, lasts: 40s, what: down, of: any-provider }
    - { at: 220s..240s, lasts: 40s, what: down, of: any-region }
    - { at: 400s..420s, lasts: 40s, what: crash, of: any-vantage }
  expect: { falseRegionVerdicts: 0, falseFindings: 0, verdictWithin: 5s }
