apiVersion: tidegate/v1
kind: Scenario
name: path-near
spec:
  about: "A client group cannot reach a region, and so many probers are near the group that the region has no quorum left"
  lasts: 10min
  fleet: { providers: 3, regionsEach: 2, vantages: 9, outside: 3, endpoints: 12 }
  network: { delay: 1ms..5ms, loss: 0.1 % }
  faults:
    - { at: 60s..70s, lasts: 40s, what: path, from: edge-de, of: p1/r1 }
    - { at: 240s..250s, lasts: 40s, what: path, from: edge-us, of: p2/r2 }
    - { at: 420s..430s, lasts: 40s, what: path, from: edge-de, of: p2/r1 }
  # Five of eight vantages are near edge-de. If one more loses two consecutive probes, two thirds vote an endpoint down.
  expect: { falseRegionVerdicts: 0, falseVerdicts: 1, pathMovedWithin: 5s }
