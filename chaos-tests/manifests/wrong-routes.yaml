# One schema-valid route for each error that the Gateway API documents.
apiVersion: v1
kind: Namespace
metadata:
  name: elsewhere
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: strict
spec:
  gatewayClassName: guideway
  listeners:
    - name: same-namespace
      protocol: TCP
      port: @SAME_NAMESPACE_PORT@
    - name: other-kind
      protocol: TCP
      port: @OTHER_KIND_PORT@
      allowedRoutes:
        kinds:
          - kind: UDPRoute
    - name: http
      protocol: HTTP
      port: @HTTP_PORT@
---
apiVersion: v1
kind: Service
metadata:
  name: good
spec:
  ports:
    - name: main
      port: 80
---
apiVersion: v1
kind: Service
metadata:
  name: good
  namespace: elsewhere
spec:
  ports:
    - name: main
      port: 80
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata:
  name: missing-service
spec:
  parentRefs:
    - name: strict
      sectionName: same-namespace
  rules:
    - backendRefs:
        - name: nobody
          port: 80
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata:
  name: missing-service-port
spec:
  parentRefs:
    - name: strict
      sectionName: same-namespace
  rules:
    - backendRefs:
        - name: good
          port: 81
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata:
  name: unknown-kind
spec:
  parentRefs:
    - name: strict
      sectionName: same-namespace
  rules:
    - backendRefs:
        - group: example.org
          kind: Shop
          name: good
          port: 80
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata:
  name: not-granted
spec:
  parentRefs:
    - name: strict
      sectionName: same-namespace
  rules:
    - backendRefs:
        - name: good
          namespace: elsewhere
          port: 80
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata:
  name: no-such-listener
spec:
  parentRefs:
    - name: strict
      sectionName: nowhere
  rules:
    - backendRefs:
        - name: good
          port: 80
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata:
  name: no-such-port
spec:
  parentRefs:
    - name: strict
      port: 1
  rules:
    - backendRefs:
        - name: good
          port: 80
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata:
  name: kind-not-allowed
spec:
  parentRefs:
    - name: strict
      sectionName: other-kind
  rules:
    - backendRefs:
        - name: good
          port: 80
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata:
  name: not-a-tcp-listener
spec:
  parentRefs:
    - name: strict
      sectionName: http
  rules:
    - backendRefs:
        - name: good
          port: 80
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata:
  name: namespace-not-allowed
  namespace: elsewhere
spec:
  parentRefs:
    - name: strict
      namespace: default
      sectionName: same-namespace
  rules:
    - backendRefs:
        - name: good
          port: 80
