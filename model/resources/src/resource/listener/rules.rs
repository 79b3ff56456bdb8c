//! Listener validation, with the messages of the Gateway API's CEL rules.

use crate::resource::rules::repeated;
use crate::resource::{Listener, TlsMode};
use crate::validation::FieldErrors;

/// Checks `spec.listeners` of a Gateway or a ListenerSet, which have the same rules and messages.
pub(in crate::resource) fn check_listeners(listeners: &[Listener], errors: &mut FieldErrors) {
    const PATH: &str = "spec.listeners";
    for (index, listener) in listeners.iter().enumerate() {
        let protocol = listener.protocol.as_str();
        let named = format!("listener {:?} has protocol {protocol}", listener.name);
        if matches!(protocol, "HTTP" | "TCP" | "UDP") && listener.tls.is_some() {
            let message = "tls must not be specified for protocols ['HTTP', 'TCP', 'UDP']";
            errors.broken_rule(PATH, message, &named);
        }
        let mode = listener.tls.as_ref().map(|tls| tls.mode);
        if protocol == "HTTPS" && mode == Some(TlsMode::Passthrough) {
            errors.broken_rule(PATH, "tls mode must be Terminate for protocol HTTPS", &named);
        }
        if protocol == "TLS" && mode.is_none() {
            errors.broken_rule(PATH, "tls mode must be set for protocol TLS", &named);
        }
        if matches!(protocol, "TCP" | "UDP") && listener.hostname.as_ref().is_some_and(|name| !name.is_empty()) {
            let message = "hostname must not be specified for protocols ['TCP', 'UDP']";
            errors.broken_rule(PATH, message, &named);
        }
        check_listener(listener, &format!("{PATH}[{index}]"), errors);
    }
    if let Some((_, first)) = repeated(listeners.iter().map(|listener| &listener.name)).first() {
        errors.broken_rule(
            PATH,
            "Listener name must be unique within the Gateway",
            format_args!("{:?} appears more than once", listeners[*first].name),
        );
    }
    let distinct = |listener: &Listener| (listener.port, listener.protocol.clone(), listener.hostname.clone());
    if let Some((second, first)) = repeated(listeners.iter().map(distinct)).first() {
        errors.broken_rule(
            PATH,
            "Combination of port, protocol and hostname must be unique for each listener",
            format_args!(
                "listeners {:?} and {:?} are both {} port {}",
                listeners[*first].name, listeners[*second].name, listeners[*first].protocol, listeners[*first].port
            ),
        );
    }
}

fn check_listener(listener: &Listener, path: &str, errors: &mut FieldErrors) {
    if listener.is_quic() && listener.tls.as_ref().is_some_and(|tls| tls.mode == TlsMode::Terminate) {
        errors.forbidden(
            format!("{path}.tls.mode"),
            "must be Passthrough for protocol guideway.dev/QUIC, which the endpoints terminate: set it, or remove tls",
        );
        return;
    }
    if let Some(tls) = &listener.tls
        && tls.mode == TlsMode::Terminate
        && tls.certificate_refs.is_empty()
        && tls.options.is_empty()
    {
        errors.broken_rule(
            format!("{path}.tls"),
            "certificateRefs or options must be specified when mode is Terminate",
            format_args!("listener {:?} has neither", listener.name),
        );
    }
    if let Some(selector) = &listener.allowed_routes.namespaces.selector {
        selector.check(&format!("{path}.allowedRoutes.namespaces.selector"), errors);
    }
}
