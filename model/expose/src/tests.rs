//! The expansion of a service, its inverse, and partial updates.

use guideway_resources::object::FieldValidation;
use guideway_resources::resource::{ExposedService, ExposedServiceSpec};
use guideway_resources::{Kind, Object};
use serde_json::{Value, json};

use super::*;

/// The service `db`, with a port and an endpoint unless `spec` has its own.
fn service(mut spec: Value) -> Result<ExposedService, Error> {
    for (field, usual) in [("ports", json!([5432])), ("endpoints", json!(["10.0.0.1:5432"]))] {
        if spec.get(field).is_none() && spec.get("redirectToHTTPS").is_none() {
            spec[field] = usual;
        }
    }
    check_restrictions(&spec)?;
    let manifest = json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "ExposedService", "metadata": {"namespace": "shop", "name": "db"}, "spec": spec,
    });
    match Object::decode(Kind::ExposedService, manifest, FieldValidation::Strict) {
        Ok(decoded) => match decoded.object {
            Object::ExposedService(service) => Ok(ExposedService::clone(&service)),
            other => panic!("{other:?}"),
        },
        Err(causes) => Err(Error::InvalidParts(causes)),
    }
}

/// The parts of a new service.
fn db(spec: Value) -> Result<Vec<Object>, Error> {
    let service = service(spec)?;
    let expansion = expand(&service, Naming::Fields)?;
    admit(&service, None, Naming::Fields)?;
    Ok(expansion.parts)
}

fn spec_of(parts: &[Object], kind: Kind) -> Value {
    let part = parts.iter().find(|part| part.kind() == kind);
    part.expect("a part of that kind").encode("v1")["spec"].take()
}

fn collapsed(parts: &[Object]) -> Result<ExposedService, Mismatch> {
    let key = guideway_resources::name::Name::new("shop", "db").key(Kind::ExposedService);
    collapse_unstored(&key, &Vec::from_iter(parts))
}

#[test]
fn several_udp_ports_of_a_new_service_imply_affinity() {
    for (protocol, ports, expected) in [
        ("UDP", json!([500, 4500]), true),
        ("UDP", json!([500]), false),
        ("TCP", json!([80, 81]), false),
    ] {
        let spec = json!({"protocol": protocol, "ports": ports, "endpoints": ["10.0.0.1", "10.0.0.2"]});
        let planned = format!("{:?}", db(spec.clone()).expect("a plan"));
        assert_eq!(planned.contains("ClientIP"), expected, "{spec}");
    }
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn each_invalid_field_is_named() {
    for (field, spec) in [
        ("ports", json!({"ports": []})),
        ("ports", json!({"ports": [0]})),
        ("ports", json!({"ports": "80"})),
        ("ports", json!({"ports": [80, 80]})),
        ("ports", json!({"ports": Vec::from_iter(1..=17)})),
        ("ports", json!({"ports": [443, 8443], "hostnames": ["a.example"]})),
        ("protocol", json!({"protocol": "SCTP"})),
        ("endpoints", json!({"endpoints": ["10.0.0.256:80"]})),
        (
            "endpoints",
            json!({"ports": [80, 81], "endpoints": ["a"], "standby": ["b:80"]}),
        ),
        ("weights", json!({"weights": {"10.0.0.9": 2}})),
        ("weights", json!({"weights": {"10.0.0.1": -1}})),
        ("hostnames", json!({"protocol": "TLS"})),
        ("hostnames", json!({"protocol": "UDP", "hostnames": ["a.example"]})),
        ("acme", json!({"acme": true})),
        ("issuer", json!({"issuer": "staging"})),
        ("singleWriter", json!({"protocol": "UDP", "singleWriter": true})),
        ("closeOnDown", json!({"closeOnDown": true, "check": "none"})),
        ("check", json!({"check": "http:x"})),
        ("check", json!({"singleWriter": true})),
        ("checkInterval", json!({"checkInterval": "1s", "check": "passive"})),
        ("checkSecret", json!({"checkSecret": "login"})),
        ("affinity", json!({"affinity": "yes"})),
        ("affinityGroup", json!({"affinityGroup": "VPN"})),
        ("idleTimeout", json!({"idleTimeout": "0s"})),
        ("allow", json!({"allow": ["10.0.0.0/33"]})),
        ("allow", json!({"allow": ["any", "10.0.0.0/8"]})),
        ("allow", json!({"ports": [25]})),
        ("allow", json!({"ports": [2525], "endpoints": ["10.0.0.1:25"]})),
        ("allow", json!({"ports": [53], "protocol": "UDP"})),
        ("allow", json!({"allow": []})),
        ("allow", json!({"allow": null})),
        ("allow", json!({"ports": [25], "deny": ["10.0.0.0/8"]})),
        ("hostnames", json!({"hostnames": []})),
        ("hostnames", json!({"hostnames": ["a_b.example"]})),
        ("deny", json!({"deny": ["any"]})),
        ("deny", json!({"allow": ["10.0.0.0/8"], "deny": ["10.0.0.0/8"]})),
        ("endpoints", json!({"endpoints": ["10.0.0.1", "10.0.0.1:5432"]})),
        (
            "weights",
            json!({"endpoints": ["::1"], "weights": {"::1": 2, "[::1]": 3}}),
        ),
        ("affinityGroup", json!({"affinity": false, "affinityGroup": "a"})),
        ("backend.singleWriter", json!({"backend": {"singleWriter": {}}})),
        (
            "backend.endpoints",
            json!({"backend": {"endpoints": [{"ip": "10.0.0.2", "zone": "a"}]}}),
        ),
        (
            "backend.endpoints",
            json!({"backend": {"endpoints": [{"ip": "10.0.0.1", "weight": 2}]}}),
        ),
        (
            "backendTLS.validation",
            json!({"backendTLS": {"validation": {"hostname": "a.example"}}}),
        ),
        (
            "backendPolicy.healthCheck.active.type",
            json!({"check": "http:/up", "backendPolicy": {"healthCheck": {"active": {"type": "TCP"}}}}),
        ),
        (
            "backendPolicy.healthCheck.active",
            json!({"check": "none", "backendPolicy": {"healthCheck": {"active": {"type": "TCP"}}}}),
        ),
        (
            "backendPolicy.timeout.tcp.retryTimeout",
            json!({"backendPolicy": {"timeout": {"tcp": {"retryTimeout": "5h"}}}}),
        ),
    ] {
        let causes = db(spec.clone()).expect_err(&spec.to_string()).into_causes();
        let rest = causes[0].field.strip_prefix(&format!("spec.{field}"));
        assert!(
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['[', '.'])),
            "{spec}: {causes:?}"
        );
    }
}

#[test]
fn a_policy_refines_the_check() {
    for (refinement, pointer) in [
        (json!({"slowStart": {"window": "30s"}}), "/slowStart/window"),
        (json!({"panicThreshold": 50}), "/panicThreshold"),
        (
            json!({"active": {"unhealthyThreshold": 5}}),
            "/active/unhealthyThreshold",
        ),
        (json!({"active": {"overrides": {"port": 81}}}), "/active/overrides/port"),
    ] {
        let spec = json!({"check": "http:/healthz", "checkInterval": "5s", "closeOnDown": true, "backendPolicy": {"healthCheck": refinement}});
        let health = &spec_of(&db(spec).expect("valid"), Kind::BackendTrafficPolicy)["healthCheck"];
        assert_eq!(health.pointer(pointer), refinement.pointer(pointer));
        let active = &health["active"];
        assert_eq!(
            json!([
                active["type"],
                active["http"]["path"],
                active["interval"],
                health["sessionsOnDown"]
            ]),
            json!(["HTTP", "/healthz", "5s", "Close"])
        );
    }
}

#[test]
fn the_parts_of_a_service_collapse_to_it() {
    let mut specs = vec![
        json!({"ports": [500, 4500], "protocol": "UDP", "endpoints": ["10.0.0.1", "fe::1"], "weights": {"fe::1": 3},
               "standby": ["db.lan"], "check": "dns:example.com", "affinityGroup": "vpn", "idleTimeout": "5m"}),
        json!({"ports": [500, 4500], "protocol": "UDP", "endpoints": ["10.0.0.1"], "affinity": false}),
        json!({"ports": [443], "endpoints": ["[::1]:8443"], "hostnames": ["a.example"], "acme": true,
               "issuer": "staging", "quic": true, "addresses": ["public"], "check": "https:/up", "closeOnDown": true,
               "forwarding": "NAT", "preserveClientAddress": true}),
        json!({"ports": [443], "endpoints": ["web=a:1"], "hostnames": ["a.example", "*"], "certificate": "site",
               "backendTLS": {"validation": {"hostname": "a.lan", "wellKnownCACertificates": "System"}}}),
        json!({"ports": [80], "redirectToHTTPS": true, "deny": ["192.0.2.0/24"]}),
        json!({"ports": [1], "endpoints": ["a:1"], "allow": ["any"], "deny": ["192.0.2.7"], "proxyProtocol": "V2",
               "backendPolicy": {"proxyProtocol": {"checksum": true}}, "clientPolicy": {"connection": {"connectionLimit": {"value": 9}}}}),
        json!({"ports": [1], "endpoints": ["a:1"], "check": "http:/up", "backendPolicy": {"healthCheck": {"slowStart": {"window": "30s"}}}}),
        json!({"ports": [1], "endpoints": ["a:1"], "backendPolicy": {"healthCheck": {"active": {"type": "Redis"}}}}),
        json!({"ports": [1, 2], "endpoints": ["a"], "standby": ["b"],
               "backend": {"endpoints": [{"hostname": "a", "zone": "east"}], "standby": {"mode": "First"}}}),
        json!({"ports": [1], "endpoints": ["a:1"], "backend": {"endpoints": [{"srv": {"name": "_a._tcp.lan"}}]}}),
    ];
    let checks = "tcp tls http grpc ntp postgresql mysql galera redis mqtt smtp quic passive none".split(' ');
    specs.extend(checks.map(|check| json!({"ports": [1], "endpoints": ["a:1"], "singleWriter": true, "check": check})));
    for spec in specs {
        let parts = db(spec.clone()).expect("valid");
        assert_eq!(collapsed(&parts).map(|service| json!(service.spec)), Ok(spec));
    }
}

#[test]
fn a_part_that_no_service_has_is_named() {
    let mut parts = db(json!({})).expect("valid");
    let Object::TcpRoute(route) = &mut parts[2] else {
        panic!("{parts:?}");
    };
    "canary".clone_into(&mut std::sync::Arc::make_mut(route).spec.rules[0].backend_refs[0].name);
    let mismatch = collapsed(&parts).expect_err("another Backend").to_string();
    assert_eq!(mismatch, "no field of a service gives TCPRoute shop/db its spec.rules");
}

#[test]
fn a_listener_keeps_its_name_and_so_does_its_route() {
    let names = |before: Value, after: Value| {
        let mut changed = service(after).expect("valid");
        keep_listener_names(&mut changed, &service(before).expect("valid"));
        let expansion = expand(&changed, Naming::Fields).expect("valid");
        let parts = expansion.parts;
        let again = collapsed(&parts).expect("a service");
        assert_eq!(again.metadata.annotations, changed.metadata.annotations);
        let listeners = spec_of(&parts, Kind::Gateway)["listeners"].take();
        let listeners = listeners.as_array().into_iter().flatten();
        let routes = parts.iter().filter(|part| part.as_route().is_some());
        let listeners = listeners.filter_map(|listener| listener["name"].as_str());
        Vec::from_iter(listeners.chain(routes.map(|route| route.meta().name.as_str()))).join(" ")
    };
    let sites = |hostnames: &[&str]| json!({ "hostnames": hostnames });
    let ports = |ports: &[u16]| json!({"ports": ports, "endpoints": ["10.0.0.1"]});
    assert_eq!(
        names(sites(&["admin.test"]), sites(&["new.test", "admin.test"])),
        "tls-2 tls-1 db"
    );
    assert_eq!(names(sites(&["a.test", "b.test"]), sites(&["b.test"])), "tls-2 db");
    assert_eq!(names(json!({}), sites(&["*"])), "tcp db");
    assert_eq!(
        names(ports(&[80, 81]), ports(&[79, 81, 80])),
        "tcp-79 tcp-81 tcp db-79 db-81 db"
    );
    assert_eq!(names(ports(&[80]), ports(&[8080])), "tcp db");
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn a_patch_removes_only_what_no_longer_applies() {
    let two = json!(["a=10.0.0.1:1", "b=10.0.0.2:1"]);
    for (stored, change, field, expected) in [
        (
            json!({"protocol": "TCP"}),
            json!({"hostnames": ["*"]}),
            "protocol",
            json!(null),
        ),
        (
            json!({"certificate": "a"}),
            json!({"acme": true}),
            "certificate",
            json!("a"),
        ),
        (
            json!({"acme": true, "issuer": "a"}),
            json!({"certificate": "a", "reset": ["acme"]}),
            "issuer",
            json!(null),
        ),
        (
            json!({"allow": ["any"]}),
            json!({"check": "redis"}),
            "allow",
            json!(["any"]),
        ),
        (
            json!({"endpoints": ["10.0.0.1"]}),
            json!({"addEndpoints": ["10.0.0.1:81"]}),
            "endpoints",
            json!(["10.0.0.1", "10.0.0.1:81"]),
        ),
        (
            json!({"endpoints": two}),
            json!({"standby": ["10.0.0.2"], "ports": [1]}),
            "endpoints",
            json!(["a=10.0.0.1:1"]),
        ),
        (
            json!({"endpoints": two, "weights": {"a": 0}}),
            json!({"removeEndpoints": ["10.0.0.1"]}),
            "weights",
            json!({}),
        ),
        (
            json!({"endpoints": two, "weights": {"a": 0}}),
            json!({"endpoints": ["10.0.0.1:1"]}),
            "weights",
            json!({"10.0.0.1:1": 0}),
        ),
        (
            json!({"endpoints": two, "weights": {"10.0.0.1:1": 0}}),
            json!({"weights": {"a": 2}}),
            "weights",
            json!({"a": 2}),
        ),
        (
            json!({"protocol": "UDP", "ports": [1, 2]}),
            json!({"reset": ["affinity"]}),
            "affinity",
            json!(false),
        ),
        (
            json!({"check": "http:/", "backend": {"healthCheck": {"active": {"http": {"method": "HEAD"}, "healthyThreshold": 5}}}}),
            json!({"check": null}),
            "backend",
            json!({"healthCheck": {"active": {"healthyThreshold": 5}}}),
        ),
    ] {
        let stored = service(stored).expect("valid").spec;
        let patched = patch("db", &stored, &change, Naming::Fields).expect("valid");
        assert_eq!(patched[field], expected, "{change}");
    }
    let refused = patch(
        "db",
        &ExposedServiceSpec::default(),
        &json!({"reset": ["ports"]}),
        Naming::Fields,
    );
    assert_eq!(refused.expect_err("no default").into_causes()[0].field, "spec.reset");
}

#[test]
fn a_well_known_port_gets_advice_until_it_is_followed() {
    let advice = |spec| advice(&service(spec).expect("valid"), None).join("\n");
    let two = ["10.0.0.1", "10.0.0.2"];
    for (spec, flag, field) in [
        (
            json!({"ports": [2222], "endpoints": ["10.0.0.1:22"]}),
            "--preserve-client-address",
            "preserveClientAddress",
        ),
        (
            json!({"ports": [2049], "endpoints": two, "allow": ["any"]}),
            "--preserve-client-address",
            "preserveClientAddress",
        ),
        (json!({"ports": [3389], "endpoints": two}), "--affinity", "affinity"),
        (json!({"ports": [6432], "endpoints": two}), "--affinity", "affinity"),
    ] {
        assert!(advice(spec.clone()).contains(flag), "{spec}");
        let mut followed = spec;
        followed[field] = json!(true);
        assert!(!advice(followed.clone()).contains(flag), "{followed}");
    }
    assert_eq!(advice(json!({})), "");
}

#[test]
fn a_rule_names_other_settings_in_the_terms_of_the_request() {
    let spec = json!({"ports": [443], "endpoints": ["10.0.0.1"], "acme": true});
    for (naming, rule) in [(Naming::Fields, "needs spec.hostnames"), (Naming::Flags, "needs --sni")] {
        let error = expand(&service(spec.clone()).expect("valid"), naming).expect_err("no hostname");
        assert_eq!(error, invalid("acme", rule));
    }
    assert_eq!(Naming::Flags.of("checkSecret"), "--check-secret");
}

#[test]
fn a_site_with_plain_http_collapses_to_itself() {
    let specs = [
        json!({"ports": [80], "endpoints": ["10.0.0.1:8080"]}),
        json!({"ports": [80], "httpPorts": [], "endpoints": ["10.0.0.1:80"]}),
        json!({"ports": [80, 443], "endpoints": ["10.0.0.1"], "quic": true}),
        json!({"ports": [443, 80], "endpoints": ["10.0.0.1"], "check": "https:/healthz", "proxyProtocol": "V2"}),
        json!({"ports": [80, 443], "endpoints": ["10.0.0.1"], "check": "http:/healthz"}),
        json!({"ports": [80, 443], "endpoints": ["10.0.0.1:8080"], "certificate": "shop"}),
        json!({"ports": [80, 8080, 443], "httpPorts": [80, 8080], "endpoints": ["10.0.0.1"]}),
    ];
    for mut spec in specs {
        spec["hostnames"] = json!(["shop.example", "*.shop.example"]);
        let parts = db(spec.clone()).unwrap_or_else(|error| panic!("{spec}: {error}"));
        assert_eq!(json!(collapsed(&parts).expect("a service").spec), spec);
    }
}
