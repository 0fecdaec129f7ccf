apiVersion: tidegate/v1
kind: Scenario
name: verdict-short
spec:
  about: "A region fails requests for 15 s behind a passing check; edge-proxy takes a detour, and no weight moves"
  lasts: 6min
  edgeProxy: true
  retries: true
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 40s..50s, lasts: 15s, what: lies, of: aws/eu-central-1, share: 100 % }
    - { at: 140s..150s, lasts: 15s, what: lies, of: aws/eu-central-1, share: 100 % }
  expect: { falseVerdicts: 0, falseFindings: 0, moves: 0 }
