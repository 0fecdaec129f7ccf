apiVersion: tidegate/v1
kind: Scenario
name: split
spec:
  about: "8 of 32 vantages and the server are partitioned from the rest for 20 s"
  alone: true
  lasts: 10min
  fleet: { providers: 4, regionsEach: 4, vantages: 32, endpoints: 64, services: 2 }
  server: p1/r1
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    # Each region has two vantages, so four regions hold a quarter of them.
    - { at: 60s..80s, lasts: 20s, what: split, of: server, regions: 4 }
    - { at: 240s..260s, lasts: 20s, what: split, of: server, regions: 4 }
    - { at: 420s..440s, lasts: 20s, what: split, of: server, regions: 4 }
  expect: { falseVerdicts: 0, moves: 0, convergedWithin: 10s }
