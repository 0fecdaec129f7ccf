apiVersion: tidegate/v1
kind: Scenario
name: gray-30
spec:
  about: "30% of a region's responses are errors, including to probes; it stays degraded without flapping to down"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 45s, lasts: 120s, what: errs, of: aws/us-east-1, share: 30 % }
    - { at: 240s..250s, lasts: 60s, what: errs, of: aws/eu-central-1, share: 30 % }
    - { at: 440s..450s, lasts: 60s, what: errs, of: azure, share: 30 % }
  # In one run in 40, two of the three probers near a client group see errors at the same time while the others do not.
  expect: { falseVerdicts: 0, falseFindings: 1, grayDowns: 0, lighterWithin: 10s }
