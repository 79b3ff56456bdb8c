# Standard Kubernetes manifests, without Guideway extensions.
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: shop
  labels:
    app.kubernetes.io/part-of: shop
spec:
  gatewayClassName: guideway
  listeners:
    - name: orders
      protocol: TCP
      port: @LISTENER_PORT@
      allowedRoutes:
        namespaces:
          from: Same
        kinds:
          - kind: TCPRoute
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata:
  name: orders
  labels:
    app.kubernetes.io/part-of: shop
spec:
  parentRefs:
    - name: shop
      sectionName: orders
  rules:
    - name: all
      backendRefs:
        - name: orders
          port: @SERVICE_PORT@
---
apiVersion: v1
kind: Service
metadata:
  name: orders
  labels:
    app.kubernetes.io/name: orders
  annotations:
    example.org/owner: "team orders"
spec:
  type: ClusterIP
  clusterIP: None
  sessionAffinity: None
  internalTrafficPolicy: Cluster
  ipFamilyPolicy: SingleStack
  ipFamilies:
    - IPv4
  ports:
    - name: tcp-orders
      protocol: TCP
      port: @SERVICE_PORT@
      targetPort: orders
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: orders-7xk2p
  labels:
    kubernetes.io/service-name: orders
    endpointslice.kubernetes.io/managed-by: by-hand.example.org
addressType: IPv4
ports:
  - name: tcp-orders
    protocol: TCP
    port: @ENDPOINT_PORT@
endpoints:
  - addresses:
      - "@ENDPOINT_ADDRESS@"
    conditions:
      ready: true
      serving: true
      terminating: false
    hostname: orders-0
    nodeName: worker-1
    zone: zone-a
    targetRef:
      kind: Pod
      namespace: default
      name: orders-0
