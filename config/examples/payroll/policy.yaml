# Rego policies, evaluated for every class, country and kind of move. A policy can only narrow what a class permits.
# Without this document, the built-in policy (the same text) is used.
apiVersion: tidegate/v1
kind: Policy
name: residency
spec:
  files: [policy/residency.rego]
  tests: [policy/residency_test.rego] # run by `tidegate policy check DIR`
---
# Safety rules, which also apply to operator commands. Omitted settings keep their defaults.
apiVersion: tidegate/v1
kind: Rules
name: rules
spec:
  minRegionsOn: 1 # every class keeps at least so many serving regions
  shareCap: 34 % # one voluntary step moves at most this part of a class; an outage is not bound by it
  settle: 10s # between two voluntary steps, so that trouble at the receiver shows first
  minResidency: 30min # an economic move waits so long after any move of the class
  economicMargin: 5 % # and must be cheaper by this much
  reportFresh: 2s # a vantage that has been silent for longer has no vote: two clouds lost at once are told that much sooner
  # freeze: # nothing moves but for safety
  #   - from: 2026-12-24T00:00:00Z
  #     until: 2026-12-27T00:00:00Z
  #     reason: holidays
