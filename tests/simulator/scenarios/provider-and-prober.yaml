apiVersion: tidegate/v1
kind: Scenario
name: provider-and-prober
spec:
  about: "A provider fails while one prober cannot send, cannot receive, pauses, has heavy loss or has a clock step"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    - { at: 40s..41s, lasts: 40s, what: mute, of: any-vantage }
    - { at: 41s..42s, lasts: 30s, what: down, of: any-provider }
    - { at: 135s..136s, lasts: 40s, what: deaf, of: any-vantage }
    - { at: 136s..137s, lasts: 30s, what: down, of: any-provider }
    - { at: 230s..231s, lasts: 3s, what: pause, of: any-vantage }
    - { at: 231s..232s, lasts: 30s, what: down, of: any-provider }
    - { at: 325s..326s, lasts: 10s, what: pause, of: any-vantage }
    - { at: 326s..327s, lasts: 30s, what: down, of: any-provider }
    - { at: 420s..421s, lasts: 40s, what: lossy, of: any-vantage, share: 20 % }
    - { at: 421s..422s, lasts: 30s, what: down, of: any-provider }
    - { at: 515s..516s, what: clock, of: any-vantage, step: 5min }
    - { at: 516s..517s, lasts: 30s, what: down, of: any-provider }
  expect: { falseVerdicts: 0, falseFindings: 0, verdictWithin: 4s, verdictP99: 4s }
