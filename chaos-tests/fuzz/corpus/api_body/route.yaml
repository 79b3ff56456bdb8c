apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata:
  name: shop
  namespace: default
  labels: {team: shop}
spec:
  parentRefs:
  - name: g
    sectionName: tls
  hostnames: [shop.example.com]
  rules:
  - backendRefs:
    - {name: shop, port: 443, weight: 9}
    - {group: guideway.dev, kind: Backend, name: old, weight: 1}
