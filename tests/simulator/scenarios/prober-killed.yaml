apiVersion: tidegate/v1
kind: Scenario
name: prober-killed
spec:
  about: "Probers die and come back, at 5 % loss in bursts"
  lasts: 10min
  # The lab: 0.1 to 1 ms one way, every process stalls now and then, and loss comes in bursts of mean 5 %.
  network:
    delay: 100us..1ms
    jitter: 1ms
    bursts: { mean: 5 %, lasts: 150ms, loss: 60 % }
    duplicates: 0.1 %
    reorders: 1 %
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 40s..50s, lasts: 60s, what: crash, of: any-vantage }
    - { at: 180s..200s, lasts: 60s, what: crash, of: any-vantage }
    - { at: 330s..350s, lasts: 60s, what: crash, of: any-vantage }
  # Bursts take two of three references from a prober at once, once in about 500 hours: for five seconds it does not vote.
  expect: { falseRegionVerdicts: 0, falseFindings: 1, moves: 0, memberDownWithin: 8s }
