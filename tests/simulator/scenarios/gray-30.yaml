apiVersion: tidegate/v1
kind: Scenario
name: gray-30
spec:
  about: "Three of ten answers of a place are errors, to probes too; it is gray, and not down now and then"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 45s, lasts: 120s, what: errs, of: aws/us-east-1, share: 30 % }
    - { at: 240s..250s, lasts: 60s, what: errs, of: aws/eu-central-1, share: 30 % }
    - { at: 440s..450s, lasts: 60s, what: errs, of: azure, share: 30 % }
  # Two of the three probers near a client group may meet the errors at once while those elsewhere do not: once in 40 runs.
  expect: { falseVerdicts: 0, falseFindings: 1, grayDowns: 0, lighterWithin: 10s }
