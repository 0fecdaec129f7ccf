apiVersion: tidegate/v1
kind: Scenario
name: mesh-killed
spec:
  about: "32 members in one location with 5% loss; some are killed"
  lasts: 10min
  fleet: { providers: 5, regionsEach: 4, vantages: 32, outside: 2, endpoints: 20 }
  gossipOnly: true
  network: { delay: 100us..1ms, jitter: 1ms, loss: 5 % }
  faults:
    - { at: 60s..80s, lasts: 40s, what: crash, of: any-vantage }
    - { at: 180s..200s, lasts: 40s, what: crash, of: any-vantage }
    - { at: 300s..320s, lasts: 40s, what: crash, of: any-vantage }
    - { at: 420s..440s, lasts: 40s, what: crash, of: any-vantage }
  expect: { falseMemberDowns: 0, renewals: 0, allSeeP99: 5500ms }
