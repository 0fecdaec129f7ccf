apiVersion: tidegate/v1
kind: Scenario
name: outlive-far
spec:
  about: "Three servers and etcd in clouds 40 to 50 ms apart stall or crash in turn; midway, the leader's cloud fails"
  lasts: 75s
  servers: [aws/eu-central-1, azure/westeurope, gcp/europe-west4]
  network: { delay: 40ms..50ms, jitter: 2ms, loss: 0.2 % }
  faults:
    # Every region is healthy until the cloud fails, so no weight may move, whichever server leads.
    - { at: 30s..36s, lasts: 2s..8s, what: pause, of: driver }
    - { at: 32s..45s, lasts: 2s, what: store-stall, of: server }
    - { at: 48s..50s, lasts: 15s, what: down, of: driver-provider }
  random:
    count: 2
    among:
      - { at: 31s..40s, lasts: 1s..10s, what: pause, of: any-server }
      - { at: 31s..40s, lasts: 1s..10s, what: crash, of: driver }
      - { at: 31s..40s, lasts: 1s..10s, what: store-away, of: any-server }
  # If the etcd leader fails too, etcd must first elect another, and each request takes 100 ms or more.
  expect: { falseRegionVerdicts: 0, needlessMoves: 0, drivenWithin: 4s, movedWithin: 8s }
