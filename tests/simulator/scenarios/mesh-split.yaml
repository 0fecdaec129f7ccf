apiVersion: tidegate/v1
kind: Scenario
name: mesh-split
spec:
  about: "8 of 32 members are partitioned from the rest for 20 s; membership converges within 10 s"
  lasts: 10min
  fleet: { providers: 4, regionsEach: 4, vantages: 32, endpoints: 16 }
  gossipOnly: true
  network: { delay: 100us..1ms, jitter: 1ms, loss: 1 % }
  faults:
    # Each region has two vantages, so four regions hold a quarter of them.
    - { at: 60s..80s, lasts: 20s, what: split, of: any-region, regions: 4 }
    - { at: 240s..260s, lasts: 20s, what: split, of: any-region, regions: 4 }
    - { at: 420s..440s, lasts: 20s, what: split, of: any-region, regions: 4 }
  expect: { convergedWithin: 10s }
