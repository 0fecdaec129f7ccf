# The service, its residency classes and its endpoints.
apiVersion: tidegate/v1
kind: Service
name: payroll
spec:
  # Edges listen here. Services with the same listener share its port and are distinguished by domain.
  listener: { name: public, address: 0.0.0.0, port: 10000, trustedHops: [10.0.9.0/24] } # the gateway in front
  domains: [payroll.example]

  # Matched in order, so put more specific prefixes first. `none` is for long-lived streams.
  routes:
    - { prefix: /stream, timeout: none, perTryTimeout: none, retries: 0 }
    # Set the per-try timeout safely above the slowest valid response. A retry goes to another permitted region. Seven
    # retries, because losing two clouds takes out eight endpoints of a class, and no endpoint is tried twice.
    - { prefix: /, timeout: 2s, perTryTimeout: 250ms, retries: 7 }

  # Run by every vantage. A vantage reports an endpoint failing after two consecutive failures, and a quorum decides.
  healthCheck:
    http: { path: /healthz }
    interval: 500ms
    timeout: 400ms
    unhealthyAfter: 2
    healthyAfter: 3

  # Residency classes. `permitted` is a hard limit that no price, outage or operator overrides. The gateway in front of
  # the edge sets the header and strips it from client requests, so clients cannot set it. A request that matches no
  # class may go only where every class of the service is permitted.
  classes:
    - name: eu
      permitted: [DE, NL]
      match: { header: { name: x-residency-class, value: eu } }
      clientCanSet: false
      priority: 0 # 0 is the most important; the class with the largest number is shed first
      demand: { edge-de: 90 rps }
      providerShareMax: 60 % # so that losing one provider affects at most this share
      migrationCost: $0
    - name: us-ca
      permitted: [US]
      match: { header: { name: x-residency-class, value: us-ca } }
      clientCanSet: false
      priority: 0
      demand: { edge-us: 70 rps }
      providerShareMax: 60 %
      migrationCost: $0
    - name: us
      permitted: [US, DE, NL]
      match: { header: { name: x-residency-class, value: us } }
      clientCanSet: false
      priority: 0
      demand: { edge-de: 45 rps, edge-us: 65 rps }
      providerShareMax: 60 %
      migrationCost: $0
    - name: apac
      permitted: [SG, US, DE, NL]
      match: { header: { name: x-residency-class, value: apac } }
      clientCanSet: false
      priority: 0
      demand: { edge-de: 45 rps, edge-us: 45 rps }
      providerShareMax: 60 %
      migrationCost: $0
    - name: open # public pages: no residency rule applies, so Belgium may serve them
      permitted: [anywhere]
      match: { header: { name: x-residency-class, value: open } }
      clientCanSet: false
      priority: 2
      demand: { edge-de: 20 rps, edge-us: 20 rps }
      providerShareMax: 60 %
      migrationCost: $0

  # An endpoint without a `name` is called SERVICE-PROVIDER-REGION-N.
  endpoints:
    - { region: aws/eu-central-1, host: 127.0.11.11, port: 8080 }
    - { region: aws/eu-central-1, host: 127.0.11.12, port: 8080 }
    - { region: aws/us-east-1, host: 127.0.12.11, port: 8080 }
    - { region: aws/us-east-1, host: 127.0.12.12, port: 8080 }
    - { region: aws/ap-southeast-1, host: 127.0.13.11, port: 8080 }
    - { region: aws/ap-southeast-1, host: 127.0.13.12, port: 8080 }
    - { region: azure/westeurope, host: 127.0.21.11, port: 8080 }
    - { region: azure/westeurope, host: 127.0.21.12, port: 8080 }
    - { region: azure/eastus, host: 127.0.22.11, port: 8080 }
    - { region: azure/eastus, host: 127.0.22.12, port: 8080 }
    - { region: gcp/europe-west1, host: 127.0.31.11, port: 8080 }
    - { region: gcp/europe-west1, host: 127.0.31.12, port: 8080 }
    - { region: gcp/europe-west4, host: 127.0.32.11, port: 8080 }
    - { region: gcp/europe-west4, host: 127.0.32.12, port: 8080 }
    - { region: gcp/us-east4, host: 127.0.33.11, port: 8080 }
    - { region: gcp/us-east4, host: 127.0.33.12, port: 8080 }
    - { region: gcp/asia-southeast1, host: 127.0.34.11, port: 8080 }
    - { region: gcp/asia-southeast1, host: 127.0.34.12, port: 8080 }
