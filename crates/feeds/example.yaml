# A server's feeds and history: see docs/reference/feeds.md. Paths are relative to this file. Key files need mode 600.
apiVersion: tidegate/v1
kind: Signals
name: production
spec:
  feeds:
    # Without `keyFile`, AWS and Google feeds use the provider's standard credentials, such as the instance's role.
    - kind: aws-spot
      subjects:
        - { region: aws/us-east-1, machine: m5.large }
        - { region: aws/eu-central-1, machine: m5.large, zones: [euc1-az2, euc1-az3] }
    - kind: aws-on-demand
      keyFile: aws-on-demand.key
      subjects:
        - { region: aws/us-east-1, machine: m5.large }
        - { region: aws/eu-central-1, machine: m5.large }
    - kind: azure-prices
      every: 10m
      freshFor: 1h
      subjects:
        - { region: azure/westeurope, machine: Standard_D2s_v5 }
    - kind: gcp-prices
      keyFile: gcp-prices.key
      subjects:
        - { region: gcp/europe-west4, sku: N2 Instance, cores: 2, gib: 8 }
    # For marginal carbon, use `kind: watttime` instead. Never use both.
    - kind: electricity-maps
      keyFile: electricity-maps.key
      method: average-lifecycle
      subjects:
        - { region: aws/us-east-1, grid: US-MIDA-PJM }
        - { region: aws/eu-central-1, grid: DE }
        - { region: azure/westeurope, grid: NL }
        - { region: gcp/europe-west4, grid: NL }
    # A metadata service is reachable only from its own instance, so `url` is a relay there that exposes only the two
    # paths.
    - kind: azure-notices
      subjects:
        - { endpoint: 10.2.0.7, url: "http://10.2.0.7:8169" }
    - kind: prometheus-demand
      url: http://prometheus.internal:9090
      subjects:
        - class: payroll/eu
          group: edge-de
          query: sum(rate(http_requests_total{service="payroll",site="de"}[5m]))
    - kind: prometheus-availability
      url: http://prometheus.internal:9090
      subjects:
        - region: aws/us-east-1
          query: sum(increase(spot_launch_failures_total{region="us-east-1"}[10m])) == bool 0
  history:
    maxSize: 4GiB
