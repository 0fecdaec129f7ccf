apiVersion: tidegate/v1
kind: Scenario
name: gossip-cut
spec:
  about: "Probers and the server lose gossip connectivity while probing continues"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    - { at: 40s..60s, lasts: 20s, what: gossip-cut, of: any-vantage }
    - { at: 120s..140s, lasts: 20s, what: gossip-cut, of: any-vantage }
    - { at: 200s..220s, lasts: 20s, what: gossip-cut, of: any-vantage }
    - { at: 200s..220s, lasts: 20s, what: gossip-cut, of: any-vantage }
    - { at: 300s..320s, lasts: 20s, what: gossip-cut, of: server }
  expect: { falseVerdicts: 0, falseFindings: 0, moves: 0 }
