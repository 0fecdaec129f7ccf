apiVersion: tidegate/v1
kind: Scenario
name: dead-and-cut
spec:
  about: "One provider fails and another is partitioned at the same time, with one faulty prober"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    - { at: 40s..41s, lasts: 40s, what: mute, of: any-vantage }
    - { at: 41s..42s, lasts: 30s, what: down, of: aws }
    - { at: 41s..42s, lasts: 30s, what: cut, of: azure }
    - { at: 135s..136s, lasts: 40s, what: deaf, of: any-vantage }
    - { at: 136s..137s, lasts: 30s, what: down, of: azure }
    - { at: 136s..137s, lasts: 30s, what: cut, of: gcp }
    - { at: 230s..231s, lasts: 3s, what: pause, of: any-vantage }
    - { at: 231s..232s, lasts: 30s, what: down, of: gcp }
    - { at: 231s..232s, lasts: 30s, what: cut, of: aws }
    - { at: 325s..326s, lasts: 10s, what: pause, of: any-vantage }
    - { at: 326s..327s, lasts: 30s, what: down, of: aws }
    - { at: 326s..327s, lasts: 30s, what: cut, of: azure }
    - { at: 420s..421s, lasts: 40s, what: lossy, of: any-vantage, share: 20 % }
    - { at: 421s..422s, lasts: 30s, what: down, of: azure }
    - { at: 421s..422s, lasts: 30s, what: cut, of: gcp }
    - { at: 515s..516s, what: clock, of: any-vantage, step: 5min }
    - { at: 516s..517s, lasts: 30s, what: down, of: gcp }
    - { at: 516s..517s, lasts: 30s, what: cut, of: aws }
  # Two probers that see both outages start or end out of step with the rest may be classed as cut off for a second.
  expect: { falseRegionVerdicts: 0, falseFindings: 2, verdictP99: 4s }
