apiVersion: tidegate/v1
kind: Scenario
name: follows
spec:
  about: "Request errors follow the traffic to whichever region receives it"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    - { at: 40s..50s, lasts: 60s, what: follows, of: aws/us-east-1, share: 30 % }
    - { at: 240s..250s, lasts: 60s, what: follows, of: aws, share: 30 % }
    - { at: 440s..450s, lasts: 60s, what: follows, of: any-region, share: 80 % }
  # Traffic that left a region fails elsewhere too, so it returns and no other region is emptied. Each fault causes one
  # step out and the return. If edges eject endpoints meanwhile, their reports change and traffic may leave a region
  # twice.
  expect: { falseRegionVerdicts: 0, falseFindings: 0, moves: 20 }
