apiVersion: tidegate/v1
kind: Scenario
name: three-clouds
spec:
  about: "One of three clouds dies and then a second, with no outside site"
  lasts: 150s
  fleet: fleets/three-clouds
  server: gcp/europe-west3
  retries: true
  network: { delay: 1ms..10ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 15s, lasts: 20ms..200ms }
  faults:
    - { at: 35s..40s, lasts: 2min, what: down, of: aws }
    - { at: 45s..70s, lasts: 2min, what: down, of: azure }
  expect: { failoverWithin: 4s, falsePages: 0, falseRegionVerdicts: 0, settledWithin: 30s, wrongPredictions: 0 }
