apiVersion: v2
name: tidegate-dns
description: Tidegate's authoritative DNS server for delegated zones
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.30.0-0"
dependencies:
  - name: tidegate-common
    version: 0.5.0
    # For tools that drop the link in charts/, such as Flux.
    repository: file://../tidegate-common
