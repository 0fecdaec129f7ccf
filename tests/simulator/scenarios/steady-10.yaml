apiVersion: tidegate/v1
kind: Scenario
name: steady-10
spec:
  about: "No outages, only process stalls and 10% burst loss"
  lasts: 10min
  # One-way latency is 0.2 to 2 ms, and every process stalls occasionally. Loss averages 10% and comes in bursts, half
  # of it on all of a host's links at once.
  network:
    delay: 200us..1ms
    jitter: 1ms
    bursts: { mean: 10 %, lasts: 150ms, loss: 60 %, hosts: 50 % }
    duplicates: 0.1 %
    reorders: 1 %
  stalls: { every: 60s, lasts: 50ms..500ms }
  # A burst can hide two of a prober's three references, most easily at startup, and it then does not vote for five
  # seconds. This happened 4 times in 100 hours, never twice in one seed.
  expect: { falseVerdicts: 0, falseFindings: 1, falseMemberDowns: 0, renewals: 0, moves: 0 }
