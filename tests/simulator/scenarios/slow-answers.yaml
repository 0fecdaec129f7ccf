apiVersion: tidegate/v1
kind: Scenario
name: slow-answers
spec:
  about: "User requests become many times slower while the health check stays fast; traffic still leaves the region"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 60s..70s, lasts: 40s, what: lies, of: aws/us-east-1, times: 20 }
    - { at: 250s..260s, lasts: 40s, what: lies, of: aws/eu-central-1, times: 5 }
    - { at: 440s..450s, lasts: 40s, what: lies, of: azure/westeurope, times: 20 }
  expect: { falseVerdicts: 0, falseFindings: 0, lighterWithin: 10s }
