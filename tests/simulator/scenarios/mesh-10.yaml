apiVersion: tidegate/v1
kind: Scenario
name: mesh-10
spec:
  about: "Gossip only: 32 members with 10% burst loss; no member is declared down"
  lasts: 10min
  fleet: { providers: 5, regionsEach: 4, vantages: 32, outside: 2, endpoints: 20 }
  gossipOnly: true
  # One-way latency is 0.2 to 2 ms, and every process stalls occasionally. Loss averages 10% and comes in bursts, half
  # of it on all of a host's links at once.
  network:
    delay: 200us..1ms
    jitter: 1ms
    bursts: { mean: 10 %, lasts: 150ms, loss: 60 %, hosts: 50 % }
    duplicates: 0.1 %
    reorders: 1 %
  stalls: { every: 60s, lasts: 50ms..500ms }
  expect: { falseMemberDowns: 0, renewals: 0 }
