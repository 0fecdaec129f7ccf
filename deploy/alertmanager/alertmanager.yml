# Alertmanager configuration for Tidegate. Alerts come from Prometheus (../prometheus/alerts.yml) and directly from
# servers started with --alertmanager. Validate with `amtool check-config alertmanager.yml`.
#
# Fill in your own paging and ticket receivers. Each receives JSON with every alert's `summary`, `description` and
# `runbook` annotations.
route:
  receiver: tickets
  # Group duplicate alerts from several servers and Prometheus into one notification.
  group_by: [alertname, provider]
  group_wait: 5s
  group_interval: 1m
  repeat_interval: 12h
  routes:
    - matchers: [severity="page"]
      receiver: on-call
      repeat_interval: 1h

inhibit_rules:
  # A provider outage inhibits the alerts for its regions.
  - source_matchers: [alertname="TidegateProviderDown"]
    target_matchers: [alertname="TidegateRegionDown"]
    equal: [provider]
  # An unreachable region inhibits the alerts for the paths to it.
  - source_matchers: [alertname="TidegateRegionUnreachable"]
    target_matchers: [alertname="TidegatePathFailing"]
    equal: [region]

receivers:
  - name: on-call
    webhook_configs:
      - url: http://127.0.0.1:9095/on-call
  - name: tickets
    webhook_configs:
      - url: http://127.0.0.1:9095/tickets
