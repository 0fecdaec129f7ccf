apiVersion: tidegate/v1
kind: Scenario
name: path-failure
spec:
  about: "One client group and its nearby probers cannot reach a region that all others reach"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    - { at: 40s..50s, lasts: 40s, what: path, of: aws/us-east-1, from: edge-us }
    - { at: 240s..250s, lasts: 40s, what: path, of: aws/eu-central-1, from: edge-de }
    - { at: 440s..450s, lasts: 40s, what: path, of: azure, from: edge-us }
  expect: { falseVerdicts: 0, falseFindings: 0, pathMovedWithin: 5s }
