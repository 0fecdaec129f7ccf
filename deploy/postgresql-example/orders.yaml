# Three members for the fleet of `tidegate init fleet --example minimal`. `run.sh` starts them on one host.
apiVersion: tidegate/v1
kind: Database
name: orders
spec:
  class: shop/default
  writesWaitFor: 1
  members:
    - { name: pg-0, number: 0, region: aws/eu-west-1, agent: "http://127.0.61.10:8420", writer: "127.0.61.10:6432", replication: "127.0.61.10:6433" }
    - { name: pg-1, number: 1, region: azure/westeurope, agent: "http://127.0.61.11:8420", writer: "127.0.61.11:6432", replication: "127.0.61.11:6433" }
    - { name: pg-2, number: 2, region: azure/westeurope, agent: "http://127.0.61.12:8420", writer: "127.0.61.12:6432", replication: "127.0.61.12:6433" }
