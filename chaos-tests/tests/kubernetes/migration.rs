//! Services move from MetalLB with their addresses, and keep them when the source is created again.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use guideway_chaos_tests::kubernetes::{Site, connect, service, source};
use guideway_chaos_tests::workload::traffic::{Answer, ask};
use guideway_chaos_tests::{Endpoint, manifest, wait};
use serde_json::{Value, json};

use super::{wait_reason, wait_status};

const READY: &str = "guideway.dev/LoadBalancerReady";

fn balancer(name: &str, port: u16, annotations: Value) -> Value {
    let mut balancer = service("app", "TCP");
    balancer["metadata"]["name"] = json!(name);
    balancer["metadata"]["annotations"] = annotations;
    balancer["spec"]["type"] = json!("LoadBalancer");
    balancer["spec"]["ports"][0]["port"] = json!(port);
    balancer
}

fn ingress(site: &Site, service: &Value) -> Value {
    site.kubernetes.api.read(service)["status"]["loadBalancer"]["ingress"][0]["ip"].take()
}

fn add_pool(site: &Site, name: &str, addresses: &[Ipv4Addr], auto_assign: bool) {
    let addresses: Vec<String> = addresses.iter().map(Ipv4Addr::to_string).collect();
    let fields = json!({"announce": "None", "autoAssign": auto_assign});
    site.cluster
        .api(0)
        .apply(&manifest::address_pool(name, &addresses, fields));
}

fn wait_answer(site: &Site, listener: SocketAddr, label: &str) {
    wait::until(&format!("{listener} reaches {label}"), || {
        match ask(listener, site.cluster.addresses().client(1)) {
            Ok(Answer::Label(found)) if found == label => Ok(()),
            answer => Err(format!("{answer:?}; {}", site.describe(0))),
        }
    });
}

#[test]
fn services_keep_their_addresses() {
    let site = Site::without_gateway_api(&[]);
    let (api, remote) = (site.cluster.api(0), &site.kubernetes.api);
    let addresses = [100, 101, 102, 103, 104, 105].map(|number| site.address(number));
    add_pool(&site, "public", &addresses[..5], true);
    add_pool(&site, "reserved", &addresses[5..], false);
    let _pod = site.app_pod("pod", 10);
    let shared = json!({"metallb.universe.tf/allow-shared-ip": "dns"});
    let services = [
        (balancer("a-new", 80, json!({})), 2),
        (
            balancer("exact", 80, json!({"metallb.io/loadBalancerIPs": addresses[4]})),
            4,
        ),
        (balancer("old", 80, json!({})), 0),
        (
            balancer("pooled", 80, json!({"metallb.io/address-pool": "reserved"})),
            5,
        ),
        (balancer("shared-1", 81, shared.clone()), 1),
        (balancer("shared-2", 82, shared), 1),
    ];
    let stray = balancer("stray", 80, json!({}));
    for service in services.iter().map(|(service, _)| service).chain([&stray]) {
        remote.apply(service);
    }
    let by_metallb = |service, address: Value| {
        site.kubernetes
            .patch_status(service, &json!({"loadBalancer": {"ingress": [{"ip": address}]}}));
    };
    by_metallb(&services[2].0, json!(addresses[0]));
    by_metallb(&services[4].0, json!(addresses[1]));
    by_metallb(&stray, json!("192.0.2.77"));

    let kubeconfig = site.kubernetes.service_account();
    let connect_and_check = |services: &[(Value, usize)]| {
        connect(&site.cluster, "east", &kubeconfig, &["--services-without-class"]).expect("the source is created");
        for (service, index) in services {
            wait_status(&api, service, 200);
            remote.wait_condition(service, READY, "True");
            assert_eq!(ingress(&site, service), json!(addresses[*index]), "{service}");
            let port = service["spec"]["ports"][0]["port"]
                .as_u64()
                .and_then(|port| u16::try_from(port).ok());
            wait_answer(&site, (addresses[*index], port.expect("a port")).into(), "pod");
        }
    };
    connect_and_check(&services);
    assert!(wait_reason(remote, &stray, READY, "AddressNotReclaimable").contains("192.0.2.77"));
    for condition in ["CRDsInstalled", "Synced"] {
        api.wait_condition(&source("east"), condition, "True");
    }

    // A lower address becomes free, which allocation by age would hand out.
    remote.delete(&services[2].0);
    api.delete(&source("east"));
    wait_status(&api, &services[0].0, 404);
    let remaining = [&services[..2], &services[3..]].concat();
    connect_and_check(&remaining);

    site.disconnect();
    wait_status(&api, &source("east"), 404);
    for (service, _) in &remaining {
        assert_eq!(remote.read(service)["status"], json!({"loadBalancer": {}}));
    }
    assert_eq!(remote.read(&stray)["status"]["conditions"], Value::Null);
    assert_eq!(ingress(&site, &stray), "192.0.2.77");
}

#[test]
fn node_ports_follow_pods_and_throttling_is_honoured() {
    let mode = ["--endpoints", "node-port"];
    let site = Site::without_gateway_api(&mode);
    let (kubernetes, remote) = (&site.kubernetes, &site.kubernetes.api);
    let (address, node) = (site.address(100), site.address(20));
    add_pool(&site, "public", &[address], true);
    kubernetes.node("one", &node.to_string());
    let _node_port = Endpoint::start_at("one", (node, 30_080).into());
    let mut app = balancer("app", 80, json!({}));
    app["spec"]["loadBalancerClass"] = json!("guideway.dev/load-balancer");
    app["spec"]["ports"][0]["nodePort"] = json!(30_080);
    remote.apply(&app);

    let proxy = kubernetes.faulty_proxy();
    let assert_paused = || {
        let times = wait::until("two throttled requests", || {
            Some(proxy.throttled())
                .filter(|times| times.len() == 2)
                .ok_or(site.describe(0))
        });
        assert!(times[1] - times[0] >= Duration::from_secs(2), "{times:?}");
    };
    proxy.throttle("GET /api/v1/nodes?", 2);
    connect(
        &site.cluster,
        "east",
        &kubernetes.kubeconfig("proxied", Some(&proxy), "admin"),
        &mode,
    )
    .expect("the source is created");
    assert_paused();
    remote.wait_condition(&app, READY, "True");
    wait_reason(remote, &app, "guideway.dev/Healthy", "NoEndpoints");

    proxy.throttle("PATCH ", 2);
    kubernetes.pod("first", "app", SocketAddr::from(([10, 244, 0, 1], 80)), "TCP");
    assert_paused();
    wait::until("the Service no longer reports NoEndpoints", || {
        let status = remote.read(&app)["status"].to_string();
        if status.contains("NoEndpoints") {
            Err(status)
        } else {
            Ok(())
        }
    });
    wait_answer(&site, (address, 80).into(), "one");

    let taint = "ToBeDeletedByClusterAutoscaler=1:NoSchedule";
    kubernetes.kubectl.must(&["taint", "node", "one", taint]);
    wait_reason(remote, &app, "guideway.dev/Healthy", "NoEndpoints");
}
