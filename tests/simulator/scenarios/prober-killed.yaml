apiVersion: tidegate/v1
kind: Scenario
name: prober-killed
spec:
  about: "Probers crash and restart, with 5% burst loss"
  lasts: 10min
  # Lab conditions: 0.1 to 1 ms one-way latency, occasional stalls in every process, and burst loss averaging 5%.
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
  # About once in 500 hours, a burst hides two of a prober's three references, and it does not vote for five seconds.
  expect: { falseRegionVerdicts: 0, falseFindings: 1, moves: 0, memberDownWithin: 8s }
