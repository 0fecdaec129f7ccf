apiVersion: tidegate/v1
kind: Scenario
name: clock-and-crash
spec:
  about: "Prober and server clocks step permanently, then the processes restart, while regions fail"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    - { at: 30s..40s, what: clock, of: aws-1, step: 5min, back: true }
    - { at: 60s..70s, lasts: 10s, what: crash, of: aws-1 }
    - { at: 100s..110s, lasts: 40s, what: down, of: any-provider }
    - { at: 180s..190s, what: clock, of: server, step: 5min, back: true }
    - { at: 210s..220s, lasts: 10s, what: crash, of: server }
    - { at: 260s..270s, lasts: 40s, what: down, of: any-provider }
    - { at: 340s..350s, what: clock, of: azure-1, step: 10min }
    - { at: 370s..380s, lasts: 10s, what: crash, of: azure-1 }
    - { at: 420s..430s, lasts: 40s, what: down, of: any-region }
  expect: { falseVerdicts: 0, falseFindings: 0, verdictWithin: 4s, movedWithin: 4s }
