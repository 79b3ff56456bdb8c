apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: echo}
spec:
  gatewayClassName: guideway
  listeners: [{name: echo, protocol: TCP, port: 7}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata: {name: echo}
spec:
  parentRefs: [{name: echo}]
  rules:
    - backendRefs: [{group: guideway.dev, kind: Backend, name: echo}]
---
apiVersion: guideway.dev/v1alpha1
kind: Backend
metadata: {name: echo}
spec:
  endpoints: [{ip: 127.0.0.1, port: 7007}]
