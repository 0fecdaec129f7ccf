apiVersion: tidegate/v1
kind: Scenario
name: place-cut
spec:
  about: "A region or provider is partitioned from everything else"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    - { at: 40s..60s, lasts: 40s, what: cut, of: any-region }
    - { at: 200s..220s, lasts: 40s, what: cut, of: any-provider }
    - { at: 400s..420s, lasts: 40s, what: cut, of: any-region }
  expect: { falseVerdicts: 0, falseFindings: 0, verdictWithin: 4s, movedWithin: 4s }
