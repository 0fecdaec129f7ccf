apiVersion: tidegate/v1
kind: Scenario
name: provider-down
spec:
  about: "Providers fail in turn: connections refused, hung, black-holed or returning errors"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 40s..50s, lasts: 40s, what: down, of: any-provider }
    - { at: 200s..210s, lasts: 40s, what: down, of: any-provider }
    - { at: 400s..410s, lasts: 40s, what: down, of: any-provider }
  expect: { falseVerdicts: 0, falseFindings: 0, verdictWithin: 4s, movedWithin: 4s }
