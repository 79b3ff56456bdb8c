apiVersion: gateway.networking.k8s.io/v1
date: "2027-01-02T13:37:49Z"
gatewayAPIChannel: standard
gatewayAPIVersion: v1.7.0
implementation:
  contact:
  - https://guideway.dev/contact
  organization: guideway
  project: guideway
  url: https://guideway.dev
  version: 0.5.0
kind: ConformanceReport
mode: default
profiles:
- core:
    result: partial
    statistics:
      Failed: 0
      Passed: 21
      Skipped: 0
  extended:
    result: partial
    statistics:
      Failed: 0
      Passed: 15
      Skipped: 0
    supportedFeatures:
    - BackendTLSPolicy
    - BackendTLSPolicySANValidation
    - GatewayAddressEmpty
    - GatewayBackendClientCertificate
    - GatewayFrontendClientCertificateValidation
    - GatewayFrontendClientCertificateValidationInsecureFallback
    - GatewayStaticAddresses
    - ListenerSet
    - TLSRouteModeMixed
    - TLSRouteModeTerminate
    unsupportedFeatures:
    - ClusterTrustBundle
    - GatewayAddressRoutability
    - GatewayAddressRoutabilityCluster
    - GatewayHTTPListenerIsolation
    - GatewayHTTPSListenerDetectMisdirectedRequests
    - GatewayInfrastructure
    - GatewayListenerFilters
    - GatewayPort8080
    - GatewayRouteHostnameIntersectionPrecedence
  name: GATEWAY-TLS
  summary: 21 core tests passed and 0 failed. The result is partial because the harness
    rewrites HTTP and HTTPS listeners to layer 4.
- core:
    result: partial
    statistics:
      Failed: 0
      Passed: 20
      Skipped: 0
  extended:
    result: partial
    statistics:
      Failed: 0
      Passed: 9
      Skipped: 0
    supportedFeatures:
    - GatewayAddressEmpty
    - GatewayBackendClientCertificate
    - GatewayFrontendClientCertificateValidation
    - GatewayFrontendClientCertificateValidationInsecureFallback
    - GatewayStaticAddresses
    - ListenerSet
    - TCPRoute
    unsupportedFeatures:
    - ClusterTrustBundle
    - GatewayAddressRoutability
    - GatewayAddressRoutabilityCluster
    - GatewayHTTPListenerIsolation
    - GatewayHTTPSListenerDetectMisdirectedRequests
    - GatewayInfrastructure
    - GatewayListenerFilters
    - GatewayPort8080
    - GatewayRouteHostnameIntersectionPrecedence
  name: GATEWAY-TCP
  summary: 20 core tests passed and 0 failed. The result is partial because the harness
    rewrites HTTP and HTTPS listeners to layer 4.
- core:
    result: partial
    statistics:
      Failed: 0
      Passed: 21
      Skipped: 0
  extended:
    result: partial
    statistics:
      Failed: 0
      Passed: 9
      Skipped: 0
    supportedFeatures:
    - GatewayAddressEmpty
    - GatewayBackendClientCertificate
    - GatewayFrontendClientCertificateValidation
    - GatewayFrontendClientCertificateValidationInsecureFallback
    - GatewayStaticAddresses
    - ListenerSet
    - UDPRoute
    unsupportedFeatures:
    - ClusterTrustBundle
    - GatewayAddressRoutability
    - GatewayAddressRoutabilityCluster
    - GatewayHTTPListenerIsolation
    - GatewayHTTPSListenerDetectMisdirectedRequests
    - GatewayInfrastructure
    - GatewayListenerFilters
    - GatewayPort8080
    - GatewayRouteHostnameIntersectionPrecedence
  name: GATEWAY-UDP
  summary: 21 core tests passed and 0 failed. The result is partial because the harness
    rewrites HTTP and HTTPS listeners to layer 4.
succeededProvisionalTests:
- GatewayPreserveForeignConditions
