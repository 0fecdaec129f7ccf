apiVersion: tidegate/v1
kind: Scenario
name: bad-night
spec:
  about: "A health check misses a failure while the leader stalls; then a cloud hangs, with a slow store, clock drift and a prober that receives nothing"
  lasts: 10min
  servers: [aws/eu-central-1, azure/westeurope, gcp/europe-west4]
  network:
    delay: 2ms..12ms
    jitter: 3ms
    bursts: { mean: 2 %, lasts: 150ms, loss: 60 %, hosts: 50 % }
    duplicates: 1 %
    reorders: 2 %
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 60s, lasts: 60s, what: lies, of: aws/eu-central-1, share: 30 % }
    - { at: 63s..66s, lasts: 8s, what: pause, of: driver }
    - { at: 280s, lasts: 2min, what: clock, of: any-server, drift: 20000 ppm, back: true }
    - { at: 298s, lasts: 15s, what: deaf, of: aws-1 }
    - { at: 300s, lasts: 45s, what: down, of: gcp, how: hang }
    - { at: 300s..302s, lasts: 2s, what: store-stall, of: server }
    - { at: 450s, lasts: 15s, what: store-away, of: driver, how: hang }
  random:
    count: 3
    among:
      - { at: 480s..540s, lasts: 5s..15s, what: crash, of: any-vantage }
      - { at: 480s..540s, lasts: 10s, what: gossip-cut, of: any-server }
      - { at: 480s..540s, what: clock, of: any-vantage, step: 10min, back: true }
  # No `falseFindings`: the server that hangs with its cloud still considers aws-1 cut off, and does so again when it
  # resumes and reads the queued reports.
  expect: { lighterWithin: 10s, falseRegionVerdicts: 0, needlessMoves: 0, drivenWithin: 4s, verdictWithin: 8s, movedWithin: 10s }
