apiVersion: tidegate/v1
kind: Scenario
name: gray-45
spec:
  about: "45% of a region's responses are errors, including to probes"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 45s, lasts: 120s, what: errs, of: aws/us-east-1, share: 45 % }
    - { at: 240s..250s, lasts: 60s, what: errs, of: aws/eu-central-1, share: 45 % }
    - { at: 440s..450s, lasts: 60s, what: errs, of: azure, share: 45 % }
  # Two consecutive failures of a healthy endpoint look like an outage, so it may go down once at the start.
  # In one run in 28, two of the three probers near a client group see errors at the same time while the others do not.
  # If both are in one provider, that provider's path is reported failing too. Traffic has already left, so no weight
  # moves.
  expect: { falseVerdicts: 0, falseFindings: 2, grayDowns: 2, lighterWithin: 10s }
