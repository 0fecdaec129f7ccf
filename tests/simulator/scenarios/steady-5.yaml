apiVersion: tidegate/v1
kind: Scenario
name: steady-5
spec:
  about: "No outages, only process stalls and 5% burst loss"
  lasts: 10min
  # One-way latency is 0.2 to 2 ms, and every process stalls occasionally. Loss averages 5% and comes in bursts, half of
  # it on all of a host's links at once.
  network:
    delay: 200us..1ms
    jitter: 1ms
    bursts: { mean: 5 %, lasts: 150ms, loss: 60 %, hosts: 50 % }
    duplicates: 0.1 %
    reorders: 1 %
  stalls: { every: 60s, lasts: 50ms..500ms }
  expect: { falseVerdicts: 0, falseFindings: 0, falseMemberDowns: 0, renewals: 0, moves: 0 }
