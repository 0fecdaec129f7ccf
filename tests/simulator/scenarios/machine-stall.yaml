apiVersion: tidegate/v1
kind: Scenario
name: machine-stall
spec:
  about: "All processes stall together, repeatedly"
  lasts: 10min
  network: { delay: 100us..2ms, jitter: 1ms, loss: 0.1 % }
  faults:
    - { at: 40s..55s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 70s..85s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 100s..115s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 130s..145s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 160s..175s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 190s..205s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 220s..235s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 250s..265s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 280s..295s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 310s..325s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 340s..355s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 370s..385s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 400s..415s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 430s..445s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 460s..475s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 490s..505s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 520s..535s, lasts: 500ms..3s, what: pause, of: everything }
    - { at: 550s..565s, lasts: 500ms..3s, what: pause, of: everything }
  expect: { falseVerdicts: 0, falseFindings: 0, moves: 0 }
