apiVersion: tidegate/v1
kind: Scenario
name: shallow-check
spec:
  about: "Every request fails while the health check passes; traffic still leaves the region"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 40s..50s, lasts: 40s, what: lies, of: aws/us-east-1, share: 100 % }
    - { at: 240s..250s, lasts: 40s, what: lies, of: aws/eu-central-1, share: 100 % }
    - { at: 440s..450s, lasts: 40s, what: lies, of: azure, share: 60 % }
  # When 60% of requests fail across a provider, edges eject its endpoints, and only several of their retries together
  # show more than a gray failure.
  expect: { falseVerdicts: 0, falseFindings: 0, lighterWithin: 10s, movedWithin: 15s }
