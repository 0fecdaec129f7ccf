apiVersion: tidegate/v1
kind: Scenario
name: gray-45
spec:
  about: "The same, nearly half of all"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 45s, lasts: 120s, what: errs, of: aws/us-east-1, share: 45 % }
    - { at: 240s..250s, lasts: 60s, what: errs, of: aws/eu-central-1, share: 45 % }
    - { at: 440s..450s, lasts: 60s, what: errs, of: azure, share: 45 % }
  # Two failures in a row of what was well look like a death: an endpoint may go down once, as it begins.
  # Two of the three probers near a client group may meet the errors at once while those elsewhere do not: once in 28 runs. Where
  # both stand in one provider, its path is found failing too. The place has been left by then; no weight moves for it.
  expect: { falseVerdicts: 0, falseFindings: 2, grayDowns: 2, lighterWithin: 10s }
