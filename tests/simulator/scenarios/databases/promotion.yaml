apiVersion: tidegate/v1
kind: DatabaseScenario
name: promotion
spec:
  about: "PostgreSQL loses its primary amid failures of standbys, controllers, clocks, disks, the network and the store"
  shapes:
    - { members: 3, writesWaitFor: 1, controllers: 2 }
    - { members: 3, writesWaitFor: 0, controllers: 2 }
    - { members: 3, writesWaitFor: 1, controllers: 1 }
    - { members: 3, writesWaitFor: 0, controllers: 1 }
    - { members: 4, writesWaitFor: 2, controllers: 1 }
    - { members: 4, writesWaitFor: 0, controllers: 1 }
  delay: 500us..20ms
  faults:
    - { at: 10s..12s, what: backup, of: store }
  random:
    # The primary is lost and later returns with diverged rows.
    - count: 1
      among:
        - { at: 30s..35s, lasts: 10s..30s, what: kill, of: primary }
        - { at: 30s..35s, lasts: 10s..30s, what: kill, of: primary, only: [agent] }
        - { at: 30s..35s, lasts: 10s..30s, what: kill, of: primary, only: [guard] }
        - { at: 30s..35s, lasts: 10s..30s, what: kill, of: primary, only: [postgres] }
        - { at: 30s..35s, lasts: 10s..30s, what: kill, of: primary, only: [agent, guard] }
        - { at: 30s..35s, lasts: 10s..30s, what: pause, of: primary }
        - { at: 30s..35s, lasts: 10s..30s, what: pause, of: primary, only: [agent] }
        - { at: 30s..35s, lasts: 10s..30s, what: pause, of: primary, only: [postgres] }
        - { at: 30s..35s, lasts: 10s..30s, what: pause, of: primary, only: [agent, guard] }
        - { at: 30s..35s, lasts: 10s..30s, what: cut-off, of: primary }
    - count: 4
      among:
        # Processes
        - { at: 12s..60s, lasts: 100ms..15s, what: kill, of: primary }
        - { at: 12s..60s, lasts: 100ms..8s, what: pause, of: primary }
        - { at: 12s..60s, lasts: 1s..20s, what: pause, of: primary, only: [guard] }
        - { at: 12s..50s, lasts: 1s..25s, what: kill, of: standby }
        - { at: 12s..50s, lasts: 1s..25s, what: pause, of: standby }
        - { at: 12s..50s, lasts: 100ms..15s, what: kill, of: standby, only: [agent] }
        - { at: 25s..45s, lasts: 100ms..2s, what: kill, of: standby, only: [postgres] }
        - { at: 25s..50s, lasts: 100ms..8s, what: kill, of: controller }
        - { when: fencing, at: 0s..6s, lasts: 1s..30s, what: pause, of: controller }
        - { when: promoting, at: 0s..100ms, lasts: 1s..30s, what: pause, of: controller }
        - { when: promoting, at: 0s..500ms, lasts: 100ms..5s, what: kill, of: controllers }
        # The candidate
        - { when: promoting, at: 0s..800ms, lasts: 100ms..20s, what: kill, of: candidate }
        - { when: promoting, at: 0s..800ms, lasts: 100ms..3s, what: kill, of: candidate, only: [agent] }
        - { when: promoting, at: 0s..800ms, lasts: 1s..20s, what: pause, of: candidate }
        - { when: promoting, at: 0s..300ms, lasts: 5s..70s, what: disk-full, of: candidate }
        - { at: 25s..40s, lasts: 5s..20s, what: disk-full, of: standby }
        - { when: routing, at: 0s..2s, lasts: 5s..20s, what: cut-off, of: candidate }
        # The network and the store
        - { at: 12s..50s, lasts: 1s..30s, what: cut-from-store, of: primary }
        - { at: 12s..50s, lasts: 1s..20s, what: cut-from-members, of: primary }
        - { at: 12s..50s, lasts: 1s..20s, what: cut-from-store, of: standby }
        - { at: 12s..50s, lasts: 1s..10s, what: cut-from-members, of: controller }
        - { at: 12s..50s, lasts: 5s..20s, what: slow-network, of: primary }
        - { at: 12s..50s, lasts: 5s..20s, what: slow-network, of: controller }
        - { at: 12s..60s, lasts: 1s..15s, what: kill, of: store }
        - { at: 12s..60s, lasts: 1s..6s, what: pause, of: store }
        - { at: 15s..65s, what: restore, of: store }
        - { at: 12s, lasts: 45s, what: kill, of: standby, only: [agent], then: [{ at: 12s..40s, lasts: 6s, what: kill, of: store }] }
        # Wall clocks, by five minutes
        - { at: 12s..45s, lasts: 5s..40s, what: clock-forward, of: primary }
        - { at: 12s..45s, lasts: 5s..40s, what: clock-back, of: primary }
        - { at: 12s..45s, what: clock-forward, of: standby }
        - { at: 12s..45s, what: clock-back, of: standby }
        # Replication
        - { at: 12s..30s, lasts: 20s..30s, what: behind, of: standby }
        - { at: 12s..30s, lasts: 20s..30s, what: replay-paused, of: standbys }
        - { at: 12s..30s, lasts: 20s..30s, what: walsender-stopped, of: standby }
        - { at: 12s..30s, lasts: 20s..30s, what: walsender-stopped, of: standbys }
        - { at: 12s..30s, lasts: 20s..30s, what: wrong-timeline, of: standby }
        - { at: 12s..30s, lasts: 20s..30s, what: wrong-system, of: standby }
        - { at: 12s..20s, lasts: 25s, what: idle, of: primary }
        # Operator actions
        # After a restore, an empty member cannot prove that it never had a write, so an operator must intervene.
        - when: fencing
          at: 0s..6s
          what: add
          of: spare
          then:
            # Break-glass applies to one epoch. If its candidate fails, another is needed.
            - { at: 2min, lasts: 3s, what: break-glass, of: store, then: [{ when: blocked, at: 1s, lasts: 3s, what: break-glass, of: store }] }
        - { when: fencing, at: 0s..6s, lasts: 5s..20s, what: remove, of: standby }
        - { at: 12s..30s, lasts: 20s..40s, what: forbid, of: standby }
        - { at: 12s..30s, lasts: 20s..40s, what: forbid, of: standbys }
        - { when: blocked, at: 1s..5s, lasts: 3s, what: break-glass, of: store }
    - count: 1
      chance: 30 %
      among:
        - { at: 12s..65s, lasts: 1s, what: switchover, of: standby }
        # An upgrade: switch over, then replace the old primary's agent and watchdog.
        - at: 12s..65s
          lasts: 1s
          what: switchover
          of: standby
          then: [{ at: 2s..4s, lasts: 1s, what: kill, of: standby, only: [agent, guard] }]
    # A restore with a destroyed member, blocked until an operator attests to that.
    - count: 1
      chance: 3 %
      among:
        - at: 200s
          what: kill
          of: standby
          then:
            - { at: 1s..15s, what: restore, of: store }
            - { at: 25s, lasts: 5s, what: vouch, of: same }
            # With asynchronous replication, that member may have had the only copy of some writes.
            - { at: 40s, lasts: 5s, what: break-glass, of: store, then: [{ when: blocked, at: 1s, lasts: 3s, what: break-glass, of: store }] }
    # Rare, because simulating an hour is expensive.
    - count: 1
      chance: 0.2 %
      among:
        - { at: 5min, lasts: 1h, what: idle, of: primary, then: [{ at: 1h, lasts: 20s, what: kill, of: same }] }
  expect: { wholeWithin: 90s, neverAttemptedBelow: 5 % }
