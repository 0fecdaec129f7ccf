apiVersion: tidegate/v1
kind: Scenario
name: two-clouds
spec:
  about: "One of two clouds dies, with no outside site"
  lasts: 150s
  fleet: fleets/two-clouds
  server: gcp/europe-west3
  proxies: { edge: 1 }
  retries: true
  network: { delay: 1ms..10ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 15s, lasts: 20ms..200ms }
  faults:
    - { at: 35s..45s, lasts: 2min, what: down, of: aws }
  expect: { failoverWithin: 4s, falsePages: 0, falseRegionVerdicts: 0, settledWithin: 30s, wrongPredictions: 0 }
