apiVersion: tidegate/v1
kind: Scenario
name: shallow-most
spec:
  about: "The region with most of a service's capacity fails requests while its health check passes; traffic leaves in steps"
  lasts: 10min
  fleet: fleets/six-to-four
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 40s..50s, lasts: 40s, what: lies, of: aws/eu-central-1, share: 100 % }
    - { at: 340s..350s, lasts: 40s, what: lies, of: aws/eu-central-1, share: 12 % }
  expect: { downs: 0, falseVerdicts: 0, falseFindings: 0, lighterWithin: 10s, movedWithin: 16s }
