//! Sites of several namespaces are created, deleted, rolled back and rebuilt in random order.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::{Just, Strategy, any, prop_oneof};
use proptest::test_runner::{Config, RngSeed, TestRunner};
use serde_json::{Value, json};

use super::edge::{Edge, GROUP, NAMESPACES, redirect, site};

/// The name and the hostname of each service. The last is the redirect.
const SERVICES: [(&str, &str); 7] = [
    ("shop", "shop.example.test"),
    ("eu-shop", "shop.eu.example.test"),
    ("blog", "blog.test"),
    ("eu", "*.eu.example.test"),
    ("previews", "*.example.test"),
    ("rest", "*"),
    ("http", "*"),
];
const DEFAULT_SITE: usize = 5;
const REDIRECT: usize = 6;

/// The names that clients send, each with the services that match it, the most specific first.
const NAMES: [(&str, &[usize]); 6] = [
    ("shop.example.test", &[0, 4, 5, 6]),
    ("shop.eu.example.test", &[1, 3, 4, 5, 6]),
    ("a.eu.example.test", &[3, 4, 5, 6]),
    ("a.b.example.test", &[4, 5, 6]),
    ("blog.test", &[2, 5, 6]),
    ("example.test", &[5, 6]),
];

/// The namespace of each service that exists, and whether it has port 80.
type Services = BTreeMap<usize, (&'static str, bool)>;

#[derive(Clone, Debug)]
enum Step {
    /// Creates the service, or changes its ports.
    Write {
        service: usize,
        namespace: usize,
        has_http: bool,
    },
    Delete(usize),
    Undo,
    /// Deletes every service, and applies each namespace's file from this service on.
    Rebuild(usize),
}

#[test]
fn each_name_reaches_its_most_specific_service() {
    let write = (0..SERVICES.len(), 0..NAMESPACES.len(), any::<bool>());
    let steps = prop_oneof![
        6 => write.prop_map(|(service, namespace, has_http)| Step::Write { service, namespace, has_http }),
        2 => (0..SERVICES.len()).prop_map(Step::Delete),
        2 => Just(Step::Undo),
        1 => (0..SERVICES.len()).prop_map(Step::Rebuild),
    ];
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    let mut runner = TestRunner::new(Config {
        cases: 32,
        max_shrink_iters: 200,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Config::default()
    });
    let result = runner.run(
        &(prop_oneof![Just(1), Just(10)], vec(steps, 1..30)),
        |(addresses, steps)| {
            runtime.block_on(play(addresses, steps));
            Ok(())
        },
    );
    if let Err(failure) = result {
        panic!("{failure}");
    }
}

fn manifest(service: usize, has_http: bool) -> Value {
    let (name, hostname) = SERVICES[service];
    match service {
        REDIRECT => redirect(),
        _ => site(name, hostname, if has_http { &[80, 443] } else { &[443] }),
    }
}

async fn delete(edge: &Edge, service: usize, namespace: &str) {
    let path = format!("{GROUP}/namespaces/{namespace}/exposedservices/{}", SERVICES[service].0);
    edge.root.delete(&path).await.expect(200);
}

async fn play(addresses: u8, steps: Vec<Step>) {
    let edge = Edge::start(addresses).await;
    // `previous` has the services before the last revision.
    let (mut services, mut previous) = (Services::new(), None);
    for step in steps {
        let mut next = services.clone();
        match step {
            Step::Write {
                service,
                namespace,
                has_http,
            } => {
                let namespace = services.get(&service).map_or(NAMESPACES[namespace], |(own, _)| own);
                next.insert(service, (namespace, has_http || service == REDIRECT));
                let response = edge
                    .apply(&edge.root, namespace, &[manifest(service, has_http)], "")
                    .await;
                // Only one service can take the remaining names of port 80.
                if next.contains_key(&REDIRECT) && next.get(&DEFAULT_SITE).is_some_and(|(_, has_http)| *has_http) {
                    response.expect(409);
                    next.clone_from(&services);
                } else {
                    response.expect(201);
                }
            }
            Step::Delete(service) => {
                if let Some((namespace, _)) = next.remove(&service) {
                    delete(&edge, service, namespace).await;
                }
            }
            Step::Undo => {
                if let Some(previous) = previous.take() {
                    let request = json!({"metadata": {"name": "undo"}, "spec": {}});
                    edge.root
                        .post(&format!("{GROUP}/rollbacks"), &request)
                        .await
                        .expect(201);
                    next = previous;
                }
            }
            Step::Rebuild(first) => {
                rebuild(&edge, &services, first).await;
                previous = None;
            }
        }
        if next != services {
            previous = Some(std::mem::replace(&mut services, next));
        }
        check(&edge, &services);
    }
}

async fn rebuild(edge: &Edge, services: &Services, first: usize) {
    for (service, (namespace, _)) in services {
        delete(edge, *service, namespace).await;
    }
    let mut files = Vec::<(&str, Vec<Value>)>::new();
    for (service, (namespace, has_http)) in services.range(first..).chain(services.range(..first)) {
        match files.iter_mut().find(|(own, _)| own == namespace) {
            Some((_, file)) => file.push(manifest(*service, *has_http)),
            None => files.push((namespace, vec![manifest(*service, *has_http)])),
        }
    }
    for (namespace, file) in files {
        edge.apply(&edge.root, namespace, &file, "").await.expect(201);
    }
}

fn check(edge: &Edge, services: &Services) {
    assert_eq!(edge.addresses().len(), services.len().min(1), "{services:?}");
    for (port, (name, matching)) in [80, 443].into_iter().flat_map(|port| NAMES.map(|name| (port, name))) {
        let expected = matching.iter().find_map(|service| {
            let (namespace, has_http) = services.get(service)?;
            let has_port = if port == 80 { *has_http } else { *service != REDIRECT };
            has_port.then(|| format!("{namespace}/{}", SERVICES[*service].0))
        });
        assert_eq!(edge.service_of(port, name), expected, "{name}:{port} with {services:?}");
    }
}
