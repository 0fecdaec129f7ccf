apiVersion: tidegate/v1
kind: Scenario
name: outlive
spec:
  about: "Three servers on one etcd, with repeated process, clock, network and store faults; midway, the leader's cloud fails"
  # Short and dense with faults, so that 10,000 seeds run in minutes.
  lasts: 75s
  servers: [aws/eu-central-1, azure/westeurope, gcp/europe-west4]
  network: { delay: 500us..10ms, jitter: 2ms, loss: 0.2 % }
  faults:
    # Every region is healthy until the cloud fails, so no weight may move, whichever server leads.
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
      # Four of these together stay within the 15-minute limit on clock skew.
      - { at: 31s..65s, what: clock, of: any-server, step: 3min }
      - { at: 31s..65s, what: clock, of: any-server, step: 3min, back: true }
      - { at: 31s..65s, lasts: 10s..30s, what: clock, of: any-server, drift: 20000 ppm }
      - { at: 31s..65s, lasts: 10s..30s, what: clock, of: any-server, drift: 20000 ppm, back: true }
  expect: { falseRegionVerdicts: 0, needlessMoves: 0, drivenWithin: 3s, movedWithin: 8s }
