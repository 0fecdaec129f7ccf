# The rules of alerts.yml that wait for hours: apart, so that not all rules are evaluated every 5 s of them.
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
              summary: 'A feed of prices, carbon, demand or evictions fails'
              description: 'Its last figures stand while they are fresh. `tidegate cost feeds` says why.'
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
              summary: 'A figure of a pool is stale or missing'
              description: 'Money moves nothing to or from there. Safety moves go on.'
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
              summary: 'Readings of a feed do not fit the fleet'
              description: '`tidegate cost feeds` says which.'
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
              summary: 'A service is over a budget of this month'
              description: 'No request is refused for it. `tidegate cost report` says which.'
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
              summary: 'Machines have been under notices of eviction for 15 minutes'
              description: 'They carry nothing. Look whether the rest has room.'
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
              summary: 'The books of weighing, or the history, cannot be written'
              description: 'A restart would lose them.'
              runbook: 'docs/runbooks/books.md'
