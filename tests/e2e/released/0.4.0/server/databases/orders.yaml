apiVersion: tidegate/v1
kind: Database
name: orders
spec:
  engine: external
  class: shop/eu
  poll: { protocol: postgresql, user: postgres, plaintext: true, interval: 500ms }
  routes: { writer: "127.0.98.30:16432" }
  members:
    - { name: a, number: 0, region: one/a, writer: "127.0.98.61:15432" }
    - { name: c, number: 1, region: two/c, writer: "127.0.98.63:15432" }
