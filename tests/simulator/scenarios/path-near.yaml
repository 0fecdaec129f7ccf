apiVersion: tidegate/v1
kind: Scenario
name: path-near
spec:
  about: "A client group loses the way to a place, and so many probers stand near it that no quorum is left for the place"
  lasts: 10min
  fleet: { providers: 3, regionsEach: 2, vantages: 9, outside: 3, endpoints: 12 }
  network: { delay: 1ms..5ms, loss: 0.1 % }
  faults:
    - { at: 60s..70s, lasts: 40s, what: path, from: edge-de, of: p1/r1 }
    - { at: 240s..250s, lasts: 40s, what: path, from: edge-us, of: p2/r2 }
    - { at: 420s..430s, lasts: 40s, what: path, from: edge-de, of: p2/r1 }
  # Five of eight vantages stand near edge-de: with one more that loses two probes in a row an endpoint is down by two thirds.
  expect: { falseRegionVerdicts: 0, falseVerdicts: 1, pathMovedWithin: 5s }
