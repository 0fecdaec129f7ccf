apiVersion: tidegate/v1
kind: Scenario
name: gray
spec:
  about: "Regions are slow or return intermittent errors; their load drops without harming other regions"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 45s, lasts: 40s, what: errs, of: aws/us-east-1, share: 12 % }
    - { at: 45s, lasts: 40s, what: slow, of: aws/us-east-1, times: 60 }
    - { at: 240s..250s, lasts: 40s, what: errs, of: aws/eu-central-1, share: 30 % }
    - { at: 440s..450s, lasts: 40s, what: slow, of: azure/westeurope, times: 40 }
  expect: { falseVerdicts: 0, falseFindings: 0, lighterWithin: 10s }
