apiVersion: tidegate/v1
kind: Scenario
name: verdict-lasting
spec:
  about: "A region fails requests behind a passing check; weights follow the verdict of the only edge-proxy"
  lasts: 6min
  edgeProxy: true
  retries: true
  proxies: { edge-de: 1, edge-us: 1 }
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  stalls: { every: 60s, lasts: 50ms..500ms }
  faults:
    - { at: 40s..50s, lasts: 100s, what: lies, of: aws/eu-central-1, share: 100 % }
  expect: { falseVerdicts: 0, falseFindings: 0, lighterWithin: 50s }
