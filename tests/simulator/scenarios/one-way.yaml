apiVersion: tidegate/v1
kind: Scenario
name: one-way
spec:
  about: "One-way partitions: between two locations, out of a region and out of a provider"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    - { at: 40s..50s, lasts: 40s, what: path, from: azure, of: aws/us-east-1, oneWay: true }
    - { at: 140s..150s, lasts: 40s, what: path, from: aws/us-east-1, of: azure, oneWay: true }
    - { at: 240s..250s, lasts: 40s, what: cut, of: any-region, oneWay: true }
    - { at: 440s..450s, lasts: 40s, what: cut, of: any-provider, oneWay: true }
  expect: { falseVerdicts: 0, falseFindings: 0, verdictWithin: 4s, movedWithin: 4s }
