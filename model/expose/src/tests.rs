//! Requests for new services. Updates need field managers, so the API's tests have those.

use guideway_resources::object::FieldValidation;
use serde_json::json;

use super::*;

fn db(mut spec: Value) -> Result<Plan, Error> {
    for (field, usual) in [("ports", json!([5432])), ("endpoints", json!(["10.0.0.1:5432"]))] {
        if spec.get(field).is_none() {
            spec[field] = usual;
        }
    }
    plan("shop", "db", &spec, &[], Naming::Fields)
}

/// The objects of a new service, as the API stores them.
fn stored(spec: Value) -> Vec<Object> {
    let decode = |manifest: Value| {
        let kind = KINDS.into_iter().find(|kind| manifest["kind"] == kind.info().name);
        Object::decode(kind.expect("a kind"), manifest, FieldValidation::Strict)
            .expect("valid")
            .object
    };
    db(spec).expect("a plan").objects.into_iter().map(decode).collect()
}

/// The same objects, written by other means.
fn foreign(spec: Value) -> Vec<Object> {
    let mut objects = stored(spec);
    objects.iter_mut().for_each(|object| object.meta_mut().labels.clear());
    objects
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
        ("reset", json!({"reset": ["ports"]})),
    ] {
        match db(spec.clone()) {
            Err(Error::Invalid { field: found, .. }) => assert_eq!(found, format!("spec.{field}"), "{spec}"),
            other => panic!("{spec}: {other:?}"),
        }
    }
}

#[test]
fn a_service_reads_back_as_it_was_requested() {
    let mut specs = vec![
        json!({"ports": [500, 4500], "protocol": "UDP", "endpoints": ["10.0.0.1", "fe::1"], "weights": {"fe::1": 3},
               "standby": ["db.lan"], "check": "dns:example.com", "affinity": true, "affinityGroup": "vpn", "idleTimeout": "5m"}),
        json!({"ports": [443], "protocol": "TLS", "endpoints": ["[::1]:8443"], "hostnames": ["a.example"], "acme": true,
               "issuer": "staging", "quic": true, "addresses": ["public"], "check": "https:/up", "closeOnDown": true,
               "forwarding": "NAT", "preserveClientAddress": true}),
    ];
    let checks = "tcp tls http grpc ntp postgresql mysql galera redis mqtt smtp quic passive none".split(' ');
    specs.extend(checks.map(
        |check| json!({"ports": [1], "protocol": "TCP", "endpoints": ["a:1"], "singleWriter": true, "check": check}),
    ));
    for spec in specs {
        assert_eq!(json!(describe("db", &stored(spec.clone()))), spec);
    }
}

#[test]
fn objects_of_other_owners_are_not_overwritten() {
    let spec = json!({"ports": [80, 81], "endpoints": ["10.0.0.1"]});
    let mut route = foreign(spec.clone());
    route.retain(|object| object.meta().name == "db-81");
    assert!(may_belong("db", "db-81") && !may_belong("db", "db-two"));
    let object = "tcproute/db-81".to_owned();
    assert_eq!(
        plan("shop", "db", &spec, &route, Naming::Fields).expect_err("taken"),
        Error::NameTaken { object }
    );
}

#[test]
fn an_update_of_objects_from_manifests_names_the_object() {
    let stored = foreign(json!({}));
    for spec in [
        json!({"weights": {"10.0.0.1": 3}}),
        json!({"addEndpoints": ["10.0.0.2:80"]}),
        json!({"removeEndpoints": ["10.0.0.1"]}),
        json!({"affinity": true}),
    ] {
        let object = "backend/db".to_owned();
        let error = plan("shop", "db", &spec, &stored, Naming::Fields).expect_err("taken");
        assert_eq!(error, Error::NameTaken { object }, "{spec}");
    }
}

#[test]
fn a_well_known_port_gets_advice_until_it_is_followed() {
    let advice = |spec| db(spec).expect("a plan").advice.join("\n");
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
        let error = plan("shop", "db", &spec, &[], naming).expect_err("no hostname");
        assert_eq!(error, invalid("acme", rule));
    }
    assert_eq!(Naming::Flags.of("checkSecret"), "--check-secret");
}
