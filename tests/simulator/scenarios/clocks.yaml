apiVersion: tidegate/v1
kind: Scenario
name: clocks
spec:
  about: "Prober and server clocks drift far more than real ones do, while regions fail"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 5s..10s, what: clock, of: any-vantage, drift: 1000 ppm }
    - { at: 5s..10s, what: clock, of: any-vantage, drift: 1000 ppm, back: true }
    - { at: 60s..70s, lasts: 40s, what: down, of: any-provider }
    - { at: 180s..190s, lasts: 200s, what: clock, of: server, drift: 20000 ppm }
    - { at: 240s..250s, lasts: 40s, what: down, of: any-provider }
    - { at: 390s..400s, lasts: 200s, what: clock, of: server, drift: 20000 ppm, back: true }
    - { at: 390s..400s, lasts: 200s, what: clock, of: any-vantage, drift: 20000 ppm }
    - { at: 450s..460s, lasts: 40s, what: down, of: any-region }
  expect: { falseVerdicts: 0, falseFindings: 0, verdictWithin: 4s, movedWithin: 4s }
