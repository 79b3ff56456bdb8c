//! Promise: a session has one ID for life, is counted wherever it is, and is logged once while no node fails.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use guideway_chaos_tests::lab::NODES;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site};
use guideway_chaos_tests::workload::servers::GREETING_BYTES;
use guideway_chaos_tests::{manifest, wait};
use rustix::process::Signal;
use serde_json::{Value, json};

const GROUP: &str = "/apis/guideway.dev/v1alpha1";
const REQUEST_BYTES: usize = 300;
/// The connections between two steps.
const CONNECTIONS: usize = 400;

pub(crate) fn moves_a_restart_and_an_upgrade_leave_one_true_line_for_each_session(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Nat);
    site.gather_on(1);
    let earlier = || {
        site.access_log()
            .iter()
            .filter(|line| line["local"] == json!(route.target(IPV4)))
            .count()
    };
    wait::until("the first sessions have ended", || {
        (site.sample(&NODES, "guideway_dataplane_sessions_active", &[]) == 0.0 && earlier() > 0)
            .then_some(())
            .ok_or_else(String::new)
    });
    let known = Vec::from_iter(site.access_log().into_iter().map(|mut line| line["id"].take()));
    let (is_done, count) = (AtomicBool::new(false), AtomicUsize::new(0));
    let connect = || {
        let mut clients = Vec::new();
        while !is_done.load(Ordering::Relaxed) {
            let mut connection = route.try_connect(IPV4).expect("a connection");
            connection.assert_echoes(REQUEST_BYTES);
            connection.close().expect("an orderly close");
            count.fetch_add(1, Ordering::Relaxed);
            clients.push(connection.client);
        }
        clients
    };
    let wait_for_traffic = || {
        let goal = count.load(Ordering::Relaxed) + CONNECTIONS;
        wait::until("further connections", || {
            (count.load(Ordering::Relaxed) >= goal)
                .then_some(())
                .ok_or_else(String::new)
        });
    };
    let clients = std::thread::scope(|scope| {
        let workers = [(); 3].map(|()| scope.spawn(connect));
        let _stops = Stop(&is_done);
        for node in [2, 3, 2, 1] {
            wait_for_traffic();
            site.lab.move_to(site.addresses[IPV4], node);
        }
        wait_for_traffic();
        site.lab.upgrade(1);
        wait_for_traffic();
        site.lab.end(1, Signal::TERM);
        site.lab.run(1);
        site.lab.wait_for_voters();
        wait_for_traffic();
        is_done.store(true, Ordering::Relaxed);
        workers.map(|worker| worker.join().expect("no client fails")).concat()
    });
    assert_logged_once(site, &route, &known, &clients);
}

/// `known` has the IDs of the route's earlier sessions.
fn assert_logged_once(site: &Site, route: &Route, known: &[Value], clients: &[SocketAddr]) {
    let lines = || {
        let is_own = |line: &Value| line["local"] == json!(route.target(IPV4)) && !known.contains(&line["id"]);
        Vec::from_iter(site.access_log().into_iter().filter(is_own))
    };
    let mut expected = BTreeMap::<String, usize>::new();
    clients
        .iter()
        .for_each(|client| *expected.entry(client.to_string()).or_default() += 1);
    wait::until("each connection has one line", || {
        let mut logged = BTreeMap::<String, usize>::new();
        (lines().iter()).for_each(|line| {
            *logged
                .entry(line["client"].as_str().unwrap_or_default().to_owned())
                .or_default() += 1
        });
        let wrong = Vec::from_iter(
            expected
                .iter()
                .filter(|(client, count)| logged.get(*client) != Some(count)),
        );
        wrong.first().map_or(Ok(()), |(client, _)| {
            Err(format!(
                "{} of {} differ, such as {client}: {:?}; still listed: {}",
                wrong.len(),
                expected.len(),
                logged.get(*client),
                get(site, "sessions")["items"]
            ))
        })
    });
    let mut ids = Vec::new();
    for line in lines() {
        let end = json!([line["reason"], line["bytes_to_endpoint"], line["bytes_to_client"]]);
        assert_eq!(
            end,
            json!(["client_fin", REQUEST_BYTES, GREETING_BYTES + REQUEST_BYTES]),
            "{line}"
        );
        ids.push(line["id"].as_str().expect("an ID").to_owned());
    }
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), clients.len());
}

/// Ends the clients if a step fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn get(site: &Site, path: &str) -> Value {
    let path = format!("{GROUP}/namespaces/{}/{path}", manifest::NAMESPACE);
    site.lab.api(2).get(&path).expect("an answer").json()
}

pub(crate) fn session_keeps_its_id_and_its_earlier_names(site: &mut Site) {
    let routes = [
        Route::served(site, "TCP", Mode::Nat),
        super::handover::routes(site, 1).into_iter().next().expect("a route"),
    ];
    site.gather_on(3);
    let mut connections = routes.each_ref().map(|route| route.connect(IPV4));
    let first = [0, 1].map(|index| routes[index].handed_over(site, connections[index].client));
    site.wait_for_handovers(&routes);
    site.lab.cut_power(3);
    for ((route, connection), first) in routes.iter().zip(&mut connections).zip(first) {
        connection.assert_echoes(REQUEST_BYTES);
        let [name, id] =
            [&first["metadata"]["name"], &first["status"]["id"]].map(|text| text.as_str().expect("a string"));
        for key in [id, name] {
            wait::until("another node has the session", || {
                let session = get(site, &format!("sessions/{key}?rates=false"));
                (session["status"]["id"] == id && session["metadata"]["name"] != name)
                    .then_some(())
                    .ok_or_else(|| session.to_string())
            });
        }
        connection.close().expect("an orderly close");
        assert_eq!(route.logged(site, connection.client, "client_fin")["id"], id);
        wait::until("its first name finds the closed session", || {
            let closed = get(site, &format!("closedsessions?fieldSelector=spec.session%3D{name}"));
            (closed["items"][0]["status"]["id"] == id)
                .then_some(())
                .ok_or_else(|| closed.to_string())
        });
    }
    site.lab.power_on(3);
    site.wait_for_members();
}

fn endpoint_of(site: &Site, route: &Route, client: SocketAddr) -> SocketAddr {
    serde_json::from_value(route.session(site, client)["spec"]["endpoint"].take()).expect("an address")
}

pub(crate) fn drain_waits_for_a_paused_node(site: &mut Site) {
    let mut route = Route::new(site, "TCP", Mode::Proxy);
    route.inherits_mode = false;
    route.serve(site);
    let leader = site.lab.leader();
    let owner = leader % 3 + 1;
    site.gather_on(owner);
    let mut connection = route.connect_to(IPV4, ENDPOINTS[0]);
    let (api, drain) = (
        site.lab.api(leader),
        manifest::drain("paused", endpoint_of(site, &route, connection.client)),
    );
    api.apply(&drain);
    let status = || api.read(&drain)["status"].take();
    wait::until("the session is counted", || {
        status()["remaining"]
            .to_string()
            .contains("\"sessions\":1")
            .then_some(())
            .ok_or_else(|| status().to_string())
    });
    site.lab.signal(owner, Signal::STOP);
    let list = || {
        api.get(&format!("{GROUP}/nodes/box-{owner}"))
            .expect("an answer")
            .json()
    };
    wait::until("the node is marked down", || {
        (list()["status"]["live"] == false)
            .then_some(())
            .ok_or_else(|| list().to_string())
    });
    let phase = status()["phase"].take();
    site.lab.signal(owner, Signal::CONT);
    assert_eq!(phase, "Draining");
    connection.assert_echoes(REQUEST_BYTES);
    assert_eq!(status()["phase"], "Draining");
    drop(connection);
    api.wait_condition(&drain, "Drained", "True");
    api.delete(&drain);
}

pub(crate) fn server_counts_the_sessions_of_a_renamed_route(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Nat);
    let connection = route.connect_to(IPV4, ENDPOINTS[0]);
    let endpoint = endpoint_of(site, &route, connection.client);
    let (api, mut renamed) = (site.lab.api(1), route.object());
    renamed["metadata"]["name"] = json!("renamed");
    api.apply(&renamed);
    api.delete(&route.object());
    wait::until("the server has its session", || {
        let server = get(site, &format!("servers/{endpoint}"));
        let is_renamed = !server.to_string().contains(&format!("/{}\"", route.name));
        (is_renamed && server["status"]["sessions"] == 1)
            .then_some(())
            .ok_or_else(|| server.to_string())
    });
}
