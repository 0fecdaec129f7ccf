# Client groups: edges with the same location and permissions. An edge selects its group with the region of its xDS
# node's locality. If a class does not permit the group's own country, the group's edges answer its requests with 451.
apiVersion: tidegate/v1
kind: ClientGroup
name: edge-de
spec: { area: europe, jurisdiction: DE }
---
apiVersion: tidegate/v1
kind: ClientGroup
name: edge-us
spec: { area: america, jurisdiction: US }
