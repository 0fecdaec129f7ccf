apiVersion: tidegate/v1
kind: Scenario
name: outlive-far
spec:
  about: "Three servers and their etcd in clouds 40 to 50 ms apart: one after the other stands still or dies, and in the middle the driver's cloud does"
  lasts: 75s
  servers: [aws/eu-central-1, azure/westeurope, gcp/europe-west4]
  network: { delay: 40ms..50ms, jitter: 2ms, loss: 0.2 % }
  faults:
    # Until the cloud dies nothing is wrong with any place: no weight may move, whoever drives.
    - { at: 30s..36s, lasts: 2s..8s, what: pause, of: driver }
    - { at: 32s..45s, lasts: 2s, what: store-stall, of: server }
    - { at: 48s..50s, lasts: 15s, what: down, of: driver-provider }
  random:
    count: 2
    among:
      - { at: 31s..40s, lasts: 1s..10s, what: pause, of: any-server }
      - { at: 31s..40s, lasts: 1s..10s, what: crash, of: driver }
      - { at: 31s..40s, lasts: 1s..10s, what: store-away, of: any-server }
  # Where the leader of the etcd dies too, another is chosen first, and each question takes a tenth of a second and more.
  expect: { falseRegionVerdicts: 0, needlessMoves: 0, drivenWithin: 4s, movedWithin: 8s }
