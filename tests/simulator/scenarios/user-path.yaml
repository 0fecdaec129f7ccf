apiVersion: tidegate/v1
kind: Scenario
name: user-path
spec:
  about: "User requests fail while the health check passes; with no edge reports, user path probes detect it"
  lasts: 10min
  fleet: { providers: 4, regionsEach: 2, vantages: 8, outside: 2, endpoints: 16, userPath: true }
  loadReports: false
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 60s..70s, lasts: 40s, what: lies, of: any-region, share: 100 % }
    - { at: 250s..260s, lasts: 40s, what: lies, of: any-region, times: 60 }
    - { at: 440s..450s, lasts: 40s, what: lies, of: any-region, share: 100 % }
  expect: { downs: 0, falseVerdicts: 0, lighterWithin: 10s }
