//! What cannot be mirrored gets a named condition, and the rest keeps syncing.

use guideway_chaos_tests::api::path_of;
use guideway_chaos_tests::kubernetes::{Kubernetes, Site, connect, service, source, unused_port};
use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{manifest, wait};
use serde_json::{Value, json};

use super::{NODES, wait_reason, wait_status};

fn in_namespace(namespace: &str, mut object: Value) -> Value {
    object["metadata"]["namespace"] = json!(namespace);
    object
}

#[test]
fn conflicts_restrictions_and_policies() {
    let site = Site::connected();
    let (api, remote) = (site.cluster.api(0), &site.kubernetes.api);
    let _pod = site.app_pod("pod", 10);
    let (port, [_, route, _]) = site.expose_app();
    site.wait_only(&NODES, port, "pod");
    let refusal = api.send("DELETE", &path_of(&route), &json!({})).expect("a response");
    assert!(
        refusal.status == 403 && refusal.text().contains("east"),
        "{}",
        refusal.text()
    );

    let local = api.apply(&manifest::gateway("taken", &[("local", unused_port())]));
    let taken = manifest::gateway("taken", &[("remote", unused_port())]);
    remote.apply(&taken);
    wait_reason(remote, &taken, "Accepted", "NameConflict");
    wait_reason(&api, &source("east"), "ObjectsAccepted", "NameConflict");
    assert_eq!(api.read(&taken)["spec"], local["spec"]);
    api.delete(&local);
    remote.wait_condition(&taken, "Programmed", "True");

    let exposure = json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "ExposurePolicy",
        "metadata": {"name": "ports", "namespace": "default"}, "spec": {"ports": [port]},
    });
    api.apply(&exposure);
    let moved = manifest::gateway("edge", &[("main", unused_port())]);
    remote.apply(&moved);
    let message = wait_reason(remote, &moved, "Accepted", "Forbidden");
    assert!(message.contains("ExposurePolicy"), "{message}");
    site.wait_only(&NODES, port, "pod");

    let acl = |network: &str| {
        let rules = json!([{"action": "Allow", "principal": {"clientCIDRs": [network]}}]);
        manifest::client_traffic_policy(
            "edge",
            "main",
            json!({"authorization": {"defaultAction": "Deny", "rules": rules}}),
        )
    };
    remote.apply(&acl("10.0.0.0/99"));
    wait::until("the policy is reported as invalid", || {
        let status = remote.read(&acl(""))["status"].take();
        (status["ancestors"][0]["conditions"][0]["reason"] == "Invalid")
            .then_some(())
            .ok_or(status.to_string())
    });
    remote.apply(&acl("10.0.0.0/8"));
    wait::until("the ACL refuses the client", || {
        match traffic::ask(site.cluster.listener(0, port), site.cluster.addresses().client(0)) {
            Ok(Answer::Label(_)) => Err(site.describe(0)),
            _ => Ok(()),
        }
    });

    let theirs = json!({
        "parentRef": {"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "theirs"},
        "controllerName": "example.test/other",
        "conditions": [{
            "type": "Accepted", "status": "True", "reason": "Accepted", "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        }],
    });
    site.kubernetes.patch_status(&route, &json!({"parents": [theirs]}));
    wait::until("our entry is back beside the other controller's", || {
        let parents = remote.read(&route)["status"]["parents"].take();
        assert_eq!(parents[0], theirs);
        (parents[1]["controllerName"] == "guideway.dev/gateway-controller")
            .then_some(())
            .ok_or(parents.to_string())
    });
}

#[test]
fn references_follow_kubernetes_grants_and_a_second_cluster_lacks_crds() {
    let site = Site::connected();
    let (api, remote) = (site.cluster.api(0), &site.kubernetes.api);
    let (_pod, port) = (site.app_pod("pod", 10), unused_port());
    let mut shop = manifest::namespace("shop");
    shop["metadata"]["labels"] = json!({"exposure": "public"});
    let mut gateway = manifest::gateway("edge", &[("own", unused_port())]);
    let selected = json!({"namespaces": {"from": "Selector", "selector": {"matchLabels": {"exposure": "public"}}}});
    gateway["spec"]["allowedListeners"] = selected;
    let set = json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "ListenerSet", "metadata": {"name": "set", "namespace": "shop"},
        "spec": {
            "parentRef": {"name": "edge", "namespace": "default"},
            "listeners": [{"name": "main", "protocol": "TCP", "port": port}],
        },
    });
    let mut route = in_namespace("shop", manifest::tcp_route("app", "set", "main", &[("app", 80, 1)]));
    route["spec"]["parentRefs"][0]["kind"] = json!("ListenerSet");
    route["spec"]["rules"][0]["backendRefs"][0]["namespace"] = json!("default");
    remote.apply_all(&[shop, gateway, set.clone(), route.clone(), service("app", "TCP")]);
    remote.wait_condition(&set, "Programmed", "True");
    remote.wait_parent_condition(&route, "ResolvedRefs", "False", "RefNotPermitted");
    wait_status(&api, &service("app", "TCP"), 404);
    remote.apply(&json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "ReferenceGrant", "metadata": {"name": "shop", "namespace": "default"},
        "spec": {
            "from": [{"group": "gateway.networking.k8s.io", "kind": "TCPRoute", "namespace": "shop"}],
            "to": [{"group": "", "kind": "Service"}],
        },
    }));
    site.wait_only(&NODES, port, "pod");

    let west = Kubernetes::start();
    west.apply_manifest(&[])
        .expect_err("there is no CRD for the GatewayClass");
    connect(&site.cluster, "west", &west.kubeconfig("expired", None, "expired"), &[]).expect("the source is created");
    wait_reason(&api, &source("west"), "Connected", "Unauthorized");
    connect(&site.cluster, "west", &west.service_account(), &[]).expect("the source is updated");
    api.wait_condition(&source("west"), "CRDsInstalled", "True");
    west.kubectl
        .must(&["delete", "crd", "clienttrafficpolicies.guideway.dev"]);
    wait_reason(&api, &source("west"), "CRDsInstalled", "MissingCRDs");
    let [colliding, own] = ["app", "west"].map(|name| {
        let mut balancer = service(name, "TCP");
        balancer["spec"]["type"] = json!("LoadBalancer");
        balancer["spec"]["loadBalancerClass"] = json!("guideway.dev/load-balancer");
        west.api.apply(&balancer);
        balancer
    });
    wait_reason(&west.api, &colliding, "guideway.dev/LoadBalancerReady", "NameConflict");
    wait_status(&api, &own, 200);
    api.delete(&source("west"));
    wait_status(&api, &own, 404);
    site.wait_only(&NODES, port, "pod");
}
