apiVersion: tidegate/v1
kind: Scenario
name: store-trouble
spec:
  about: "The store fills up, then becomes unavailable, then the server crashes, while regions fail"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    - { at: 40s..50s, lasts: 40s, what: store-full, of: server }
    - { at: 50s..60s, lasts: 20s, what: down, of: any-region }
    - { at: 200s..210s, lasts: 30s, what: store-away, of: server }
    - { at: 205s..215s, lasts: 60s, what: down, of: any-region }
    - { at: 350s..360s, lasts: 5s, what: crash, of: server }
    - { at: 352s..362s, lasts: 40s, what: down, of: any-region }
    - { at: 450s..460s, lasts: 1s..8s, what: pause, of: server }
  expect: { falseVerdicts: 0, falseFindings: 0 }
