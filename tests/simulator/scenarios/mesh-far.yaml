apiVersion: tidegate/v1
kind: Scenario
name: mesh-far
spec:
  about: "32 members with intercontinental latency and 5% loss; some are killed"
  lasts: 10min
  fleet: { providers: 5, regionsEach: 4, vantages: 32, outside: 2, endpoints: 20 }
  gossipOnly: true
  network:
    delay: 1ms
    latency: { matrix: latency/invented.csv, deal: true }
    jitter: 5ms
    loss: 5 %
  faults:
    - { at: 60s..80s, lasts: 40s, what: crash, of: any-vantage }
    - { at: 180s..200s, lasts: 40s, what: crash, of: any-vantage }
    - { at: 300s..320s, lasts: 40s, what: crash, of: any-vantage }
    - { at: 420s..440s, lasts: 40s, what: crash, of: any-vantage }
  expect: { falseMemberDowns: 0, renewals: 0, allSeeP99: 8s }
