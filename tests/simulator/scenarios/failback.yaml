apiVersion: tidegate/v1
kind: Scenario
name: failback
spec:
  about: "Regions fail and recover; the cheaper ones refill in steps after the dwell time"
  lasts: 34min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    - { at: 40s..50s, lasts: 90s, what: down, of: aws }
    - { at: 200s..210s, lasts: 40s, what: crash, of: any-vantage }
    # During the economic move, which starts 30 minutes after the previous move.
    - { at: 1840s..1860s, lasts: 20s, what: pause, of: any-vantage }
  expect: { falseVerdicts: 0, falseFindings: 0, verdictWithin: 4s }
