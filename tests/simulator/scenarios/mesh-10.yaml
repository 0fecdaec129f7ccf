apiVersion: tidegate/v1
kind: Scenario
name: mesh-10
spec:
  about: "32 members of the gossip and nothing else, at 10 % loss in bursts; no member is called down"
  lasts: 10min
  fleet: { providers: 5, regionsEach: 4, vantages: 32, outside: 2, endpoints: 20 }
  gossipOnly: true
  # 0.2 to 2 ms one way; every process stalls now and then; loss of mean 10 % comes in bursts, half of it on all links of a
  # host at once.
  network:
    delay: 200us..1ms
    jitter: 1ms
    bursts: { mean: 10 %, lasts: 150ms, loss: 60 %, hosts: 50 % }
    duplicates: 0.1 %
    reorders: 1 %
  stalls: { every: 60s, lasts: 50ms..500ms }
  expect: { falseMemberDowns: 0, renewals: 0 }
