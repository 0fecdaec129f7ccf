//! Access to the Kubernetes API. The only library that depends on kube-rs.
