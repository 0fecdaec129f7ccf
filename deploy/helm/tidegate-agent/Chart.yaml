apiVersion: v2
name: tidegate-agent
description: Tidegate's cluster agent and probers for one Kubernetes cluster
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.30.0-0"
dependencies:
  - name: tidegate-common
    version: 0.5.0
    # For tools that drop the link in charts/, such as Flux.
    repository: file://../tidegate-common
