# The zone that is delegated to `dns-server`, with one server in each of two clouds. `tidegate dns records` prints the
# records to create in `payroll.example`.
apiVersion: tidegate/v1
kind: DnsZone
name: gslb.payroll.example
spec:
  servers:
    - { name: dns-aws, host: ns1.gslb.payroll.example, addresses: [203.0.113.53], region: aws/eu-central-1 }
    - { name: dns-gcp, host: ns2.gslb.payroll.example, addresses: [203.0.113.54], region: gcp/us-east4 }

# One name for each class. Its host is a CNAME to it, and the first tier of `groups` with a usable group answers.
#
# `payroll.example` can have no name, because it serves `eu` and `us-ca`, which share no country. The header could
# select any class at these hosts too, so `classes` states which one the clients of each host have. A class that is
# selected by `match: { host: ... }` needs no such list.
---
apiVersion: tidegate/v1
kind: DnsName
name: eu.gslb.payroll.example
spec:
  host: eu.payroll.example
  classes: [payroll/eu]
  groups: [{ edge-de: 1 }, { edge-nl: 1 }]
---
apiVersion: tidegate/v1
kind: DnsName
name: us-ca.gslb.payroll.example
spec:
  host: us-ca.payroll.example
  classes: [payroll/us-ca]
  groups: [{ edge-us: 1 }, { edge-us-2: 1 }]
---
apiVersion: tidegate/v1
kind: DnsName
name: us.gslb.payroll.example
spec:
  host: us.payroll.example
  classes: [payroll/us]
  groups: [{ edge-de: 45, edge-us: 65 }, { edge-nl: 45, edge-us-2: 65 }]
---
apiVersion: tidegate/v1
kind: DnsName
name: apac.gslb.payroll.example
spec:
  host: apac.payroll.example
  classes: [payroll/apac]
  groups: [{ edge-de: 1, edge-us: 1 }, { edge-nl: 1, edge-us-2: 1 }]
---
apiVersion: tidegate/v1
kind: DnsName
name: open.gslb.payroll.example
spec:
  host: open.payroll.example
  classes: [payroll/open]
  groups: [{ edge-de: 1, edge-us: 1 }, { edge-nl: 1, edge-us-2: 1 }]
