apiVersion: tidegate/v1
kind: Scenario
name: follows
spec:
  about: "Requests err, and go on to err wherever more of them are sent"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    - { at: 40s..50s, lasts: 60s, what: follows, of: aws/us-east-1, share: 30 % }
    - { at: 240s..250s, lasts: 60s, what: follows, of: aws, share: 30 % }
    - { at: 440s..450s, lasts: 60s, what: follows, of: any-region, share: 80 % }
  # What left a place found the same elsewhere: it comes back, and nothing else is left for it. Per fault a step away and the way back;
  # where edges eject endpoints meanwhile, what they say of a place changes, and it may be left twice.
  expect: { falseRegionVerdicts: 0, falseFindings: 0, moves: 20 }
