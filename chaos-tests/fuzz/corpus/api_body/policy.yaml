apiVersion: guideway.dev/v1alpha1
kind: BackendTrafficPolicy
metadata: {name: p, namespace: default}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: TCPRoute, name: r}]
  timeout: {tcp: {connectTimeout: 500ms, idleTimeout: 1h}}
  tcpKeepalive: {idleTime: 30s}
