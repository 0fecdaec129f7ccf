# Tests for the rules in alerts.yml that wait for hours. They are separate to avoid evaluating every rule at 5 s intervals for that long.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: TidegateFeedFailing fires when it lasts
    interval: 1m
    input_series:
      - { series: 'tidegate_cost_feeds_failing{instance="s1"}', values: '0 1 1 0x100 1x120' }
    alert_rule_test:
      - eval_time: 2m
        alertname: TidegateFeedFailing
      - eval_time: 210m
        alertname: TidegateFeedFailing
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 'A price, carbon, demand or eviction feed is failing'
              description: 'Its last values are used while they are fresh. `tidegate cost feeds` shows the cause.'
              runbook: 'docs/runbooks/feeds.md'
  - name: TidegatePricesStale fires when it lasts
    interval: 1m
    input_series:
      - { series: 'tidegate_cost_pools_stale{instance="s1"}', values: '0 1 1 0x100 1x120' }
    alert_rule_test:
      - eval_time: 2m
        alertname: TidegatePricesStale
      - eval_time: 210m
        alertname: TidegatePricesStale
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 'A price or carbon value of a pool is stale or missing'
              description: 'Cost moves to and from that region are suspended. Moves away from outages continue.'
              runbook: 'docs/runbooks/feeds.md'
  - name: TidegateReadingsNotBelieved fires when it lasts
    interval: 1m
    input_series:
      - { series: 'tidegate_cost_readings_total{instance="s1",outcome="absurd"}', values: '0 1x100 1+1x120' }
      - { series: 'tidegate_cost_readings_total{instance="s1",outcome="believed"}', values: '0 1x100 1+1x120' }
    alert_rule_test:
      - eval_time: 2m
        alertname: TidegateReadingsNotBelieved
      - eval_time: 210m
        alertname: TidegateReadingsNotBelieved
        exp_alerts:
          - exp_labels: { instance: "s1", outcome: "absurd", severity: "ticket" }
            exp_annotations:
              summary: 'Feed readings are inconsistent with the fleet'
              description: '`tidegate cost feeds` lists the rejected readings.'
              runbook: 'docs/runbooks/unbelieved.md'
  - name: TidegateBudgetPassed fires when it lasts
    interval: 1m
    input_series:
      - { series: 'tidegate_cost_budgets_passed{instance="s1"}', values: '0 1 1 0x100 1x120' }
    alert_rule_test:
      - eval_time: 2m
        alertname: TidegateBudgetPassed
      - eval_time: 210m
        alertname: TidegateBudgetPassed
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 'A service is over a monthly budget'
              description: 'No requests are rejected because of it. `tidegate cost report` shows the service.'
              runbook: 'docs/runbooks/budget.md'
  - name: TidegateEvictionsGoOn fires when it lasts
    interval: 1m
    input_series:
      - { series: 'tidegate_cost_endpoints_evicted{instance="s1"}', values: '0 1 1 0x100 1x120' }
    alert_rule_test:
      - eval_time: 2m
        alertname: TidegateEvictionsGoOn
      - eval_time: 210m
        alertname: TidegateEvictionsGoOn
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 'Instances have been under eviction notices for 15 minutes'
              description: 'They receive no traffic. Check that the remaining instances can carry the load.'
              runbook: 'docs/runbooks/eviction.md'
  - name: TidegateBooksNotKept fires when it lasts
    interval: 1m
    input_series:
      - { series: 'tidegate_cost_unkept{instance="s1"}', values: '0 1 1 0x100 1x120' }
    alert_rule_test:
      - eval_time: 2m
        alertname: TidegateBooksNotKept
      - eval_time: 210m
        alertname: TidegateBooksNotKept
        exp_alerts:
          - exp_labels: { instance: "s1", severity: "ticket" }
            exp_annotations:
              summary: 'Cost state or history cannot be written'
              description: 'A restart would lose the unwritten data.'
              runbook: 'docs/runbooks/books.md'
