apiVersion: tidegate/v1
kind: Scenario
name: mesh-far-quiet
spec:
  about: "32 members with 150 ms one-way latency and 1% loss; overhead is barely higher than on a local network"
  lasts: 10min
  fleet: { providers: 5, regionsEach: 4, vantages: 32, outside: 2, endpoints: 20 }
  gossipOnly: true
  network: { delay: 150ms, jitter: 10ms, loss: 1 % }
  stalls: { every: 60s, lasts: 50ms..200ms }
  expect: { falseMemberDowns: 0, renewals: 0, steadyBytes: 600 }
