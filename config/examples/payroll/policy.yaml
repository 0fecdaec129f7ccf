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
  minRegionsOn: 1 # every class keeps at least this many serving regions
  shareCap: 34 % # one voluntary step moves at most this share of a class; failovers are not limited
  settle: 10s # the wait between two voluntary steps, so that problems in the receiving region can appear
  minDwell: 30min # an economic move waits this long after any move of the class
  economicMargin: 5 % # an economic move must save at least this much
  reportFresh: 2s # a vantage silent for longer has no vote; a low value detects the loss of two clouds sooner
  # freeze: # only safety moves are allowed in these periods
  #   - from: 2026-12-24T00:00:00Z
  #     until: 2026-12-27T00:00:00Z
  #     reason: holidays
