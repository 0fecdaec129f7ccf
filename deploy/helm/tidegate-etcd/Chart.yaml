apiVersion: v2
name: tidegate-etcd
description: One member of the etcd cluster that Tidegate's servers share
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.30.0-0"
dependencies:
  - name: tidegate-common
    version: 0.5.0
    repository: file://../tidegate-common
