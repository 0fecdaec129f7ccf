apiVersion: tidegate/v1
kind: Scenario
name: mesh-split
spec:
  about: "8 of 32 members are cut off from the 24 others for 20 s; all have all again within 10 s"
  lasts: 10min
  fleet: { providers: 4, regionsEach: 4, vantages: 32, endpoints: 16 }
  gossipOnly: true
  network: { delay: 100us..1ms, jitter: 1ms, loss: 1 % }
  faults:
    # Two vantages stand in each region: four regions are a quarter of them.
    - { at: 60s..80s, lasts: 20s, what: split, of: any-region, regions: 4 }
    - { at: 240s..260s, lasts: 20s, what: split, of: any-region, regions: 4 }
    - { at: 420s..440s, lasts: 20s, what: split, of: any-region, regions: 4 }
  expect: { convergedWithin: 10s }
