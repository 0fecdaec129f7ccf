apiVersion: tidegate/v1
kind: Scenario
name: prober-faults
spec:
  about: "One prober at a time cannot send, cannot receive, pauses, has heavy loss or has a clock step"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    - { at: 40s..60s, lasts: 30s, what: mute, of: any-vantage }
    - { at: 110s..130s, lasts: 30s, what: deaf, of: any-vantage }
    - { at: 180s..200s, lasts: 3s, what: pause, of: any-vantage }
    - { at: 240s..260s, lasts: 10s, what: pause, of: any-vantage }
    - { at: 300s..320s, lasts: 60s, what: lossy, of: any-vantage, share: 20 % }
    - { at: 400s..420s, what: clock, of: any-vantage, step: 5min }
    - { at: 480s..500s, what: clock, of: any-vantage, step: 5min, back: true }
  expect: { falseVerdicts: 0, falseFindings: 0, moves: 0 }
