//! Promise: a Service of type LoadBalancer and its endpoints give an address and traffic, and its fields take effect.
//!
//! Needs root, which makes network namespaces, and kubectl, and the tools: ip.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use guideway_chaos_tests::kubectl::Kubectl;
use guideway_chaos_tests::lab::service::{self, Flows, PORT, Servers};
use guideway_chaos_tests::lab::{Lab, OUTSIDE};
use guideway_chaos_tests::workload::traffic::Session;
use guideway_chaos_tests::{Endpoint, manifest, wait};
use serde_json::{Value, json};

const READY: &str = "guideway.dev/LoadBalancerReady";

fn slice(name: &str, protocol: &str, endpoint: SocketAddr) -> Value {
    let mut slice = manifest::slice(name, "db", &[endpoint]);
    slice["ports"] = json!([{"name": protocol.to_lowercase(), "protocol": protocol, "port": endpoint.port()}]);
    slice
}

#[expect(clippy::too_many_lines, reason = "one test scenario")]
pub(crate) fn load_balancer_service_fields_take_effect(lab: &mut Lab) {
    let (api, kubectl, servers) = (lab.api(1), Kubectl::new(&lab.kubeconfig(1)), Servers::start(lab));
    let other = Endpoint::start("other", lab.v4(OUTSIDE));
    let mut service = manifest::service("db", PORT);
    service["spec"] = json!({
        "type": "LoadBalancer",
        "ports": [{"name": "tcp", "port": PORT}, {"name": "udp", "port": PORT, "protocol": "UDP"}],
    });
    api.apply_all(&[
        slice("a", "TCP", servers.tcp.address()),
        slice("b", "TCP", other.address()),
        slice("c", "UDP", servers.udp[0]),
        service.clone(),
    ]);
    assert_eq!(
        api.wait_condition(&service, READY, "False").reason,
        "AddressNotAssigned"
    );
    assert!(kubectl.must(&["get", "services"]).contains("<pending>"));

    let served_at = |service: &Value, addresses: &[IpAddr]| {
        api.apply(service);
        api.wait_condition(service, READY, "True");
        let ingress = api.read(service)["status"]["loadBalancer"]["ingress"].take();
        let found: Vec<&Value> = ingress
            .as_array()
            .expect("addresses")
            .iter()
            .map(|entry| &entry["ip"])
            .collect();
        assert_eq!(json!(found), json!(addresses));
        for address in addresses {
            service::connect(lab, *address);
            Flows::open(lab, *address, 1);
        }
    };
    lab.add_pool();
    served_at(&service, &[lab.v4(100)]);
    let refusal = kubectl
        .run(&["delete", "gateway", "service-db"])
        .expect_err("it is generated");
    assert!(refusal.contains("generated from Service default/db"), "{refusal}");

    service["spec"]["ipFamilyPolicy"] = json!("RequireDualStack");
    served_at(&service, &[lab.v4(100), lab.v6(0x100)]);
    service["spec"]["loadBalancerIP"] = json!(lab.v4(105));
    service["spec"]["externalIPs"] = json!([lab.v4(106)]);
    served_at(&service, &[lab.v4(105), lab.v4(106), lab.v6(0x100)]);

    let listener = SocketAddr::new(lab.v4(105), PORT);
    let wait_endpoints = |count: usize| {
        wait::until(&format!("one client meets {count} endpoints"), || {
            let labels: BTreeSet<String> = (0..40)
                .map(|_| service::connect(lab, listener.ip()).label().to_owned())
                .collect();
            (labels.len() == count).then_some(()).ok_or(format!("{labels:?}"))
        });
    };
    wait_endpoints(2);
    service["spec"]["sessionAffinity"] = json!("ClientIP");
    api.apply(&service);
    wait_endpoints(1);

    // A client must pass both the Service's ranges and a policy's ACL.
    let (outside, denied) = (lab.boxes().host(200), lab.boxes().host(5));
    [outside, denied]
        .iter()
        .for_each(|address| lab.boxes().add_address(OUTSIDE, *address));
    let wait_refused = |client| {
        wait::until("a refusal", || {
            Session::open(listener, client).err().ok_or("it is served".to_owned())
        })
    };
    Session::open(listener, outside).expect("every client is served");
    service["spec"]["loadBalancerSourceRanges"] = json!([format!("{}/29", lab.v4(0))]);
    api.apply(&service);
    wait_refused(outside);
    Session::open(listener, denied).expect("it is in the range");
    let rules = json!([{"action": "Deny", "principal": {"clientCIDRs": [denied]}}]);
    api.apply(&manifest::client_traffic_policy(
        "service-db",
        "tcp-5000",
        json!({"authorization": {"defaultAction": "Allow", "rules": rules}}),
    ));
    wait_refused(denied);
    Session::open(listener, outside).expect_err("the policy does not widen the ranges");
    service::connect(lab, listener.ip());

    api.delete(&service);
    assert_eq!(
        kubectl
            .must(&["get", "gateways,tcproutes,udproutes,floatingaddresses", "-o", "name"])
            .trim(),
        ""
    );
}
