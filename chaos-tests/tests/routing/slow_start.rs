//! Promise: an endpoint that is added to others, or comes back, takes its share of new sessions in steps, the same on
//! every node.
//!
//! See docs/concepts/health.md.

use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Cluster, Endpoint, manifest, namespace, wait};
use serde_json::{Value, json};

pub(crate) fn added_endpoint_ramps_up_in_steps(cluster: &Cluster) {
    let endpoints: Vec<Endpoint> = (0..4)
        .map(|number| Endpoint::start(&format!("e{number}"), cluster.addresses().endpoint(number)))
        .collect();
    let places: Vec<_> = endpoints.iter().map(Endpoint::address).collect();
    let api = cluster.api(0);
    let gateway = manifest::gateway("slow", &[("main", cluster.free_port())]);
    let backend = |count: usize| {
        let mut backend = manifest::backend("slow", &places[..count]);
        backend["spec"]["healthCheck"] = json!({"slowStart": {"window": "9s"}});
        backend
    };
    api.apply(&gateway);
    api.apply(&backend(3));
    api.apply(&manifest::tcp_route_to_backend("slow", "slow", "main", "slow"));
    api.wait_condition(&gateway, "Programmed", "True");

    api.apply(&backend(4));
    let added = places[3].to_string();
    let mut seen: Vec<u64> = Vec::new();
    wait::until("the endpoint has its whole share", || {
        let pools = cluster.api(1).list(&namespace::path("pools"), 10)?;
        let pool = pools.first().ok_or("there is no pool yet")?;
        let endpoints = pool["status"]["endpoints"].as_array().cloned().unwrap_or_default();
        let rows = |endpoint: &Value| endpoint["rows"].as_u64().unwrap_or_default();
        let all: u64 = endpoints.iter().map(rows).sum();
        let own = endpoints.iter().find(|endpoint| endpoint["endpoint"] == added.as_str());
        // In percent, rounded.
        let share = own.map_or(0, |own| (rows(own) * 100 + all / 2) / all.max(1));
        if seen.last() != Some(&share) {
            seen.push(share);
        }
        if share == 25 { Ok(()) } else { Err(format!("{seen:?}")) }
    });
    // 0 before the change, then 1/13, 1/7, 1/5 and 1/4.
    let steps = [0, 8, 14, 20, 25];
    assert!(
        seen.iter().all(|share| steps.contains(share)) && seen.is_sorted(),
        "{seen:?}"
    );
    assert!(
        seen.iter().any(|share| (1..25).contains(share)),
        "no step was seen: {seen:?}"
    );
}

pub(crate) fn recovered_endpoint_starts_slowly(cluster: &Cluster) {
    let start = |number: u8| Endpoint::start(&format!("e{number}"), cluster.addresses().endpoint(number));
    let mut endpoints: Vec<Option<Endpoint>> = (0..4).map(|number| Some(start(number))).collect();
    let places: Vec<_> = endpoints.iter().flatten().map(Endpoint::address).collect();
    let (api, port) = (cluster.api(0), cluster.free_port());
    let gateway = manifest::gateway("slow", &[("main", port)]);
    let mut backend = manifest::backend("slow", &places);
    // Its first step lasts longer than the test.
    let active = json!({"interval": "100ms", "timeout": "2s"});
    backend["spec"]["healthCheck"] = json!({"active": active, "slowStart": {"window": "1h"}});
    api.apply(&gateway);
    api.apply(&backend);
    api.apply(&manifest::tcp_route_to_backend("slow", "slow", "main", "slow"));
    api.wait_condition(&gateway, "Programmed", "True");
    cluster.wait_traffic(&[1], port, "an endpoint", |answer| matches!(answer, Answer::Label(_)));
    let share = |sessions: usize| {
        let (listener, client) = (cluster.listener(1, port), cluster.addresses().client(5));
        let asked = (0..sessions).map(|_| traffic::ask(listener, client));
        let own = asked.filter(|answer| match answer {
            Ok(Answer::Label(label)) => label == "e3",
            other => panic!("{other:?}"),
        });
        own.count()
    };
    wait::until("it is used", || match share(20) {
        0 => Err("it is not".to_owned()),
        _ => Ok(()),
    });
    let health = |wanted: &str| {
        wait::until(&format!("it is {wanted}"), || {
            let all = api.list(&namespace::path("endpointhealths"), 10)?;
            let place = places[3].to_string();
            let own = all.iter().find(|health| health["spec"]["endpoint"] == place.as_str());
            match own.map(|own| &own["status"]) {
                Some(status) if status["health"] == wanted => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    };
    endpoints[3] = None;
    health("Down");
    endpoints[3] = Some(Endpoint::start_at("e3", places[3]));
    health("Up");
    wait::until("it is used again", || match share(20) {
        0 => Err("it is not".to_owned()),
        _ => Ok(()),
    });
    // 1/13 of 600 is 46. Without slow start it would be 150, and hardly ever below 100.
    let own = share(600);
    assert!((1..100).contains(&own), "{own} of 600");
}
