//! Promise: what is wrong with a pool or an address is refused or named, no working address is taken away, and the API is served on
//! a floating address.
//!
//! Needs root, which makes network namespaces, and kubectl, and systemd, and the tools: ip.

use guideway_chaos_tests::api::{Api, condition_of};
use guideway_chaos_tests::kubectl::Kubectl;
use guideway_chaos_tests::lab::service::{self, Servers};
use guideway_chaos_tests::lab::{Lab, OUTSIDE, name, others};
use guideway_chaos_tests::{manifest, wait};
use serde_json::{Value, json};

/// Waits until a Gateway is not Programmed for this reason, with this text in the message.
fn wait_failure(api: &Api, gateway: &Value, reason: &str, text: &str) {
    wait::until(&format!("{reason}: {text}"), || {
        let stored = api.read(gateway);
        let found = condition_of(
            &stored["status"]["conditions"],
            "Programmed",
            &stored["metadata"]["generation"],
        );
        match found {
            Some(found) if found.status == "False" && found.reason == reason && found.message.contains(text) => Ok(()),
            found => Err(format!("{found:?}")),
        }
    });
}

#[expect(clippy::too_many_lines, reason = "one scenario on one cluster")]
pub(crate) fn bad_pools_are_refused_and_the_working_address_stays(lab: &mut Lab) {
    let (api, kubectl, servers) = (lab.api(1), Kubectl::new(&lab.kubeconfig(1)), Servers::start(lab));
    let address = lab.v4(100);
    let pool =
        |name: &str, addresses: String, fields: Value| manifest::address_pool(name, &[addresses], fields).to_string();
    kubectl
        .apply("pool.json", &pool("one", address.to_string(), json!({})))
        .expect("a pool");
    let first = servers.expose(lab, "first", json!([]));
    api.wait_condition(&first, "Programmed", "True");
    let mut session = service::connect(lab, address);

    let in_use = format!("Gateway default/first has {address}");
    for (manifest, cause) in [
        (
            pool("two", format!("{}/28", lab.v4(96)), json!({})),
            "of IPAddressPool \"one\"",
        ),
        (
            pool("two", lab.boxes().second_host(2).to_string(), json!({})),
            "own address of node \"box-2\"",
        ),
        (pool("two", format!("{address}/24"), json!({})), "host bits"),
        (pool("one", lab.v4(101).to_string(), json!({})), &in_use),
        (
            pool("one", address.to_string(), json!({"interface": "eth1"})),
            "spec.interface",
        ),
        (
            pool("one", address.to_string(), json!({"announce": "BGP"})),
            "spec.announce",
        ),
    ] {
        let refusal = kubectl.apply("pool.json", &manifest).expect_err(&manifest);
        assert!(refusal.contains(cause), "{refusal}");
    }
    let refusal = kubectl
        .run(&["delete", "ipaddresspool", "one"])
        .expect_err("it is in use");
    assert!(refusal.contains(&in_use), "{refusal}");
    kubectl
        .run(&["delete", "floatingaddress", &address.to_string()])
        .expect_err("the cluster manages it");

    let second = servers.expose(lab, "second", json!([]));
    wait_failure(
        &api,
        &second,
        "AddressNotAssigned",
        "IPAddressPool \"one\" has no free IPv4 address",
    );
    session.echo("still here").expect("the connection was left alone");
    let owner = name(lab.settled(address).0);
    for table in [
        kubectl.must(&["get", "floatingaddresses"]),
        lab.guideway(2, "status").expect("a status"),
    ] {
        let row = table
            .lines()
            .find(|line| line.starts_with(&address.to_string()))
            .expect(&table);
        assert!(
            ["one", "default/first", &owner, "Assigned"]
                .iter()
                .all(|cell| row.contains(cell)),
            "{table}"
        );
    }

    api.delete(&first);
    api.wait_condition(&second, "Programmed", "True");
    service::connect(lab, address);
    api.delete(&second);
    wait::until("the address is removed", || {
        lab.holders(address).is_empty().then_some(()).ok_or(lab.output())
    });
    kubectl.must(&["delete", "ipaddresspool", "one"]);
}

pub(crate) fn an_address_that_is_taken_or_fits_no_interface_is_named(lab: &mut Lab) {
    let (api, servers) = (lab.api(1), Servers::start(lab));
    // Another host's, and one that a node has from keepalived.
    let taken = [
        (lab.v4(100), OUTSIDE, "another host (MAC"),
        (lab.v6(0x100), OUTSIDE, "another host (MAC"),
        (lab.v4(101), 2, "already configured on this machine"),
    ];
    let configure = |verb: &str| {
        for (address, number, _) in taken {
            let nodad = if address.is_ipv6() && verb == "add" {
                " nodad"
            } else {
                ""
            };
            lab.boxes().ip(
                number,
                &format!(
                    "addr {verb} {address}/{} dev eth0{nodad}",
                    if address.is_ipv4() { 32 } else { 128 }
                ),
            );
        }
    };
    configure("add");
    lab.add_pool();
    let gateways =
        [0, 1, 2].map(|place| servers.expose(lab, &format!("taken-{place}"), json!([{"value": taken[place].0}])));
    for (gateway, (address, number, cause)) in gateways.iter().zip(taken) {
        wait_failure(&api, gateway, "AddressNotUsable", cause);
        assert!(lab.holders(address).iter().all(|holder| *holder == number));
    }
    assert!(
        lab.boxes()
            .ip(2, &format!("addr show to {}", lab.v4(101)))
            .contains("valid_lft forever")
    );
    configure("del");
    for (gateway, (address, ..)) in gateways.iter().zip(taken) {
        api.wait_condition(gateway, "Programmed", "True");
        service::connect(lab, address);
    }

    let pool = |fields| manifest::address_pool("far", &["203.0.113.1".to_owned()], fields);
    api.apply(&pool(json!({})));
    let far = servers.expose(lab, "far", json!([{"type": "NamedAddress", "value": "far"}]));
    wait_failure(
        &api,
        &far,
        "AddressNotUsable",
        "no Ethernet interface has a subnet that contains the address",
    );
    api.apply(&pool(json!({"interface": "eth7"})));
    wait_failure(&api, &far, "AddressNotUsable", "there is no Ethernet interface eth7");
    api.apply(&pool(json!({"interface": "eth0"})));
    api.wait_condition(&far, "Programmed", "True");
    lab.boxes().ip(OUTSIDE, "route add 203.0.113.1 dev eth0");
    service::connect(lab, "203.0.113.1".parse().expect("an address"));
}

pub(crate) fn missing_capabilities_are_named(lab: &mut Lab) {
    lab.add_pool();
    let gateway = Servers::start(lab).expose(lab, "main", json!([]));
    wait_failure(
        &lab.api(1),
        &gateway,
        "AddressNotUsable",
        "lacks CAP_NET_ADMIN and CAP_NET_RAW",
    );
    let report = lab
        .guideway(1, "check-host")
        .expect_err("the node lacks them, although this shell has them");
    assert!(
        report.contains("CHANGE  capabilities for floating addresses"),
        "{report}"
    );
}

pub(crate) fn the_api_is_reached_at_a_floating_address_through_a_power_cut(lab: &mut Lab) {
    for (pool, address) in [("v4", lab.v4(100)), ("v6", lab.v6(0x100))] {
        lab.api(1).apply(&manifest::address_pool(
            pool,
            &[address.to_string()],
            json!({"apiAddress": address}),
        ));
        lab.move_to(address, 3);
    }
    lab.guideway(1, "kubeconfig").expect("a kubeconfig");
    let kubectl = Kubectl::new(&lab.kubeconfig(1));
    let ask = || {
        for context in ["floating/v4", "floating/v6"] {
            // kubectl verifies the certificate against the address.
            let ask = |arguments: &[&str]| {
                kubectl.run(&[&["--context", context, "--request-timeout=2s", "get"], arguments].concat())
            };
            let table = wait::until(context, || ask(&["floatingaddresses"]));
            assert!(table.contains(" API "), "{table}");
            assert!(wait::until("the dashboard", || ask(&["--raw", "/ui/"])).contains("<html"));
        }
    };
    ask();
    lab.cut_power(3);
    lab.sole_owner(lab.v4(100), &others(3));
    ask();
}
