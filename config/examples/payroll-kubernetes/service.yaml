# One service with three residency classes, served from virtual machines in Azure and from three Kubernetes clusters.
apiVersion: tidegate/v1
kind: Service
name: payroll
spec:
  listener: { name: public, address: 0.0.0.0, port: 10000, trustedHops: [10.0.9.0/24] } # the gateway in front
  domains: [payroll.example]
  routes:
    - { prefix: /stream, timeout: none, perTryTimeout: none, retries: 0 }
    - { prefix: /, timeout: 2s, perTryTimeout: 250ms, retries: 7 }

  # Probes go through each cluster's gateway to the pods.
  healthCheck:
    http: { path: /healthz }
    interval: 500ms
    timeout: 400ms
    unhealthyAfter: 2
    healthyAfter: 3

  # `permitted` applies to pods as well as to requests.
  classes:
    - name: eu
      permitted: [DE, NL]
      match: { header: { name: x-residency-class, value: eu } }
      clientCanSet: false
      priority: 0
      demand: { edge-de: 160 rps }
      providerShareMax: 100 %
      migrationCost: $0
    - name: us
      permitted: [US, DE, NL]
      match: { header: { name: x-residency-class, value: us } }
      clientCanSet: false
      priority: 0
      demand: { edge-us: 80 rps }
      providerShareMax: 100 %
      migrationCost: $0
    - name: open # public pages
      permitted: [anywhere]
      match: { header: { name: x-residency-class, value: open } }
      clientCanSet: false
      priority: 2
      demand: { edge-de: 40 rps, edge-us: 20 rps }
      providerShareMax: 100 %
      migrationCost: $0

  # Only the virtual machines are listed. The cluster agents discover the other endpoints: see kubernetes.yaml.
  endpoints:
    - { region: azure/westeurope, host: 127.0.21.11, port: 8080 }
    - { region: azure/westeurope, host: 127.0.21.12, port: 8080 }
