apiVersion: tidegate/v1
kind: Scenario
name: outlive
spec:
  about: "Three servers on one etcd: they, their clocks, their ways and the store fail again and again, and in the middle the driver's cloud dies"
  # Short and full of faults, so that ten thousand seeds take minutes.
  lasts: 75s
  servers: [aws/eu-central-1, azure/westeurope, gcp/europe-west4]
  network: { delay: 500us..10ms, jitter: 2ms, loss: 0.2 % }
  faults:
    # Until the cloud dies nothing is wrong with any place: no weight may move, whoever drives.
    - { at: 30s..36s, lasts: 2s..8s, what: pause, of: driver }
    - { at: 32s..45s, lasts: 2s, what: store-stall, of: server }
    - { at: 48s..50s, lasts: 15s, what: down, of: driver-provider }
  random:
    count: 4
    among:
      - { at: 31s..65s, lasts: 1s..10s, what: pause, of: driver }
      - { at: 31s..65s, lasts: 1s..10s, what: pause, of: any-server }
      - { at: 31s..65s, lasts: 1s..10s, what: crash, of: driver }
      - { at: 31s..65s, lasts: 1s..10s, what: crash, of: any-server }
      - { at: 31s..65s, lasts: 1s..10s, what: store-away, of: driver }
      - { at: 31s..65s, lasts: 1s..10s, what: store-away, of: any-server }
      - { at: 31s..65s, lasts: 1s..10s, what: mute, of: any-server }
      - { at: 31s..65s, lasts: 1s..10s, what: deaf, of: any-server }
      - { at: 31s..65s, lasts: 1s..10s, what: gossip-cut, of: any-server }
      # Four of these together stay within the quarter of an hour to which clocks must agree.
      - { at: 31s..65s, what: clock, of: any-server, step: 3min }
      - { at: 31s..65s, what: clock, of: any-server, step: 3min, back: true }
      - { at: 31s..65s, lasts: 10s..30s, what: clock, of: any-server, drift: 20000 ppm }
      - { at: 31s..65s, lasts: 10s..30s, what: clock, of: any-server, drift: 20000 ppm, back: true }
  expect: { falseRegionVerdicts: 0, needlessMoves: 0, drivenWithin: 3s, movedWithin: 8s }
