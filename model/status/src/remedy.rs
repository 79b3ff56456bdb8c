//! The usual remedy for each reason of a condition.

/// The remedy for a reason whose source has no more specific one.
pub(crate) fn remedy(reason: &str) -> &'static str {
    match reason {
        "BackendNotFound" => "create the backend, or correct spec.rules[].backendRefs of the route",
        "RefNotPermitted" => "create a ReferenceGrant in the namespace of the referent",
        "InvalidKind" | "UnsupportedKind" | "InvalidRouteKinds" => "use a kind that the listener's protocol can carry",
        "UnsupportedProtocol" => "use a port or listener with the route's protocol",
        "NotAttached" => "correct spec.parentRefs or spec.hostnames of the route, or allowedRoutes of the listener",
        "OlderRoute" | "OlderRouteForSomeHostnames" | "OlderRouteOnSomeListeners" => {
            "delete the older route, or give this one another listener or hostname"
        }
        "ProtocolConflict" | "HostnameConflict" => "give one of the listeners another port, address or hostname",
        "ListenerNotValid" | "Invalid" | "TooManyListeners" => "correct the listener in its Gateway or ListenerSet",
        "InvalidCertificateRef" | "InvalidCACertificateRef" | "NoValidCACertificate" => {
            "create or correct the Secret or ConfigMap that the listener names"
        }
        "BackendTLSNotValid" => "correct the BackendTLSPolicy, or the CA certificates that it names",
        "PortNotBound" => "free the port on those nodes, where `ss -lntup` names the process, or choose another",
        "AddressNotUsable" | "AddressNotAssigned" => {
            "give the Gateway an address that the nodes can serve; `guideway address` lists the floating ones"
        }
        "EndpointNotAllowed" => "use an endpoint that the namespace's ExposurePolicy allows",
        "Conflicted" => "keep the setting in only one of the policies",
        "Pending" => "wait a few seconds, and check the nodes if it lasts",
        "NoStandby" | "NoEligibleNode" => "start, add or undrain a node",
        "AddressInUse" => "leave the address to Guideway alone, or use another",
        "MissingCapabilities" | "SystemError" => "run `guideway check-host` on those nodes",
        "NoInterface" => "correct the IPAddressPool, or the network of those nodes",
        "NoCarrier" => "check the cables and switch ports of those nodes",
        "NotListening" => "repair those nodes; their logs have the details",
        "HookFailed" => "correct the hook; status.hook.lastError of the FloatingAddress has its output",
        "BgpQueryFailed" => "check bgp.bird_socket or bgp.frr_socket, and that the node may use it",
        "EndpointsDown" => "`guideway get endpointhealths` has the errors",
        "Unreachable" | "Disconnected" | "RequestFailed" => "check the API server, and that the nodes reach it",
        "Unauthorized" => "connect the source again with new credentials",
        "Forbidden" | "MissingCRDs" => "apply the output of `guideway kubernetes manifest` in that cluster",
        _ => "`guideway describe` has the object's conditions and events",
    }
}
