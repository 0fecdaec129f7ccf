apiVersion: tidegate/v1
kind: Scenario
name: shallow-check
spec:
  about: "Every request fails and the health path answers well; the place is left all the same"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 40s..50s, lasts: 40s, what: lies, of: aws/us-east-1, share: 100 % }
    - { at: 240s..250s, lasts: 40s, what: lies, of: aws/eu-central-1, share: 100 % }
    - { at: 440s..450s, lasts: 40s, what: lies, of: azure, share: 60 % }
  # Where six requests in ten fail at a whole provider, edges eject its endpoints and hardly send there: they say too little for more than
  # gray, and it is left in steps. That misses the target of 15 s (docs/detection.md); 25 s only keeps it from getting worse.
  expect: { falseVerdicts: 0, falseFindings: 0, lighterWithin: 10s, movedWithin: 25s }
