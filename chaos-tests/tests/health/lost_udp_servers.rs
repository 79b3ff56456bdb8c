//! Promise: a UDP server that is gone gets no more datagrams, even without an active check, and the route says so.
//!
//! Needs root, chrony and the tools: ip, nft.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Instant;

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site, UNCONFIGURED};
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::Flow;
use guideway_chaos_tests::workload::datagrams::{self, DatagramEndpoint};
use serde_json::json;

const MODES: [Mode; 2] = [Mode::Proxy, Mode::Nat];

fn route(site: &Site, mode: Mode, boxes: [u8; 2]) -> Route {
    let mut route = Route::without_servers(site, "UDP", mode);
    route.endpoints = boxes.map(|number| (site.lab.v4(number), 1)).into();
    route
}

/// Whether the route and the statistics show one endpoint of two as ejected.
fn is_ejected(site: &Site, route: &Route, number: u8) -> Result<(), String> {
    let (name, endpoint) = (&route.name, SocketAddr::new(site.lab.v4(number), route.port));
    let (table, status) = (
        site.lab.guideway(1, &format!("get udproute {name}"))?,
        site.lab.api(1).read(&route.object())["status"].to_string(),
    );
    let path = format!("/apis/guideway.dev/v1alpha1/namespaces/default/trafficstats/route:{name}:udp");
    let stats = site.lab.api(1).get(&path).map_err(|error| error.to_string())?.json();
    let is_named = status.contains(&format!("are ejected because their sessions have failed ({endpoint})"));
    (is_named && table.contains(" 1/2 ") && stats["status"]["endpoints"] == json!({"up": 1, "total": 2}))
        .then_some(())
        .ok_or_else(|| format!("{table}\n{status}\n{}", stats["status"]["endpoints"]))
}

/// Asks once from a new port of each client, all at a time, and returns who answered.
fn ask_all(route: &Route, clients: &[IpAddr]) -> Vec<Option<u8>> {
    std::thread::scope(|scope| {
        let ask = |client: IpAddr| scope.spawn(move || Flow::open(route.target(IPV4), client));
        let threads = Vec::from_iter(clients.iter().copied().map(ask));
        let flows = threads.into_iter().map(|thread| thread.join().expect("no panic"));
        flows.map(|flow| Some(flow.ok()?.greeting.endpoint)).collect()
    })
}

pub(crate) fn server_without_power_is_ejected(site: &mut Site) {
    let clients = site.add_clients(60);
    for mode in MODES {
        let boxes = [ENDPOINTS[0], UNCONFIGURED];
        let mut route = route(site, mode, boxes);
        route.servers = boxes
            .map(|number| (number, route.start_server(site, number, route.port)))
            .into();
        route.apply(site);
        route.wait_for_all(IPV4, mode.name(), |greeting| Mode::of(greeting.peer.ip()) == mode);
        let mut open = wait::until("a flow to the server", || {
            let flow = route.flow(IPV4);
            (flow.greeting.endpoint == UNCONFIGURED)
                .then_some(flow)
                .ok_or_else(String::new)
        });
        site.lab.drop_frames(&format!("port{UNCONFIGURED}"), "egress");
        let (began, mut lost) = (Instant::now(), 0);
        wait::until("the server is ejected", || {
            lost += ask_all(&route, &clients)
                .iter()
                .filter(|answer| answer.is_none())
                .count();
            is_ejected(site, &route, UNCONFIGURED)
        });
        let status = site.lab.api(1).read(&route.object())["status"].to_string();
        // With NAT, the condition first names the IPv6 listener, for which the route has no endpoint.
        assert!(mode == Mode::Nat || status.contains("EndpointsEjected"), "{status}");
        writeln!(
            std::io::stderr(),
            "{mode:?}: shown as ejected after {:.1?}; {lost} requests were lost",
            began.elapsed()
        )
        .ok();
        for _ in 0..10 {
            assert_eq!(ask_all(&route, &clients), [Some(ENDPOINTS[0]); 8], "{mode:?}");
        }
        wait::until_equal("the open flow", &Some(ENDPOINTS[0]), || {
            Some(open.probe().ok()?.endpoint)
        });
        site.lab.pass_frames();
    }
}

pub(crate) fn stopped_collector_loses_all_its_senders(site: &mut Site) {
    let clients = site.add_clients(70);
    for (mode, policy) in MODES.into_iter().zip([json!({"udp": {"mode": "OneWay"}}), json!({})]) {
        let mut route = route(site, mode, [ENDPOINTS[0], ENDPOINTS[1]]);
        route.policy = policy;
        let [kept, stopped] = [ENDPOINTS[0], ENDPOINTS[1]].map(|number| {
            let address = SocketAddr::new(site.lab.v4(number), route.port);
            site.lab.inside(number, || DatagramEndpoint::start_at(address, true))
        });
        route.apply(site);
        site.lab.api(1).wait_condition(&route.gateway(), "Programmed", "True");
        site.wait_for_members();
        let open = |client: &IpAddr| datagrams::client(route.target(IPV4), *client).expect("a socket");
        let senders: Vec<UdpSocket> = clients.iter().cycle().take(120).map(open).collect();
        let (mut round, mut last) = (0, BTreeSet::new());
        // Sends a line from each sender, and returns how many of the previous ones are missing.
        let mut send = |collectors: &[&DatagramEndpoint]| {
            let received = BTreeSet::from_iter(collectors.iter().flat_map(|collector| collector.received()));
            let missing = if round == 0 {
                senders.len()
            } else {
                last.difference(&received).count()
            };
            round += 1;
            last = (0..senders.len())
                .map(|sender| format!("{round} {sender}").into_bytes())
                .collect();
            senders
                .iter()
                .zip(&last)
                .for_each(|(sender, line)| drop(sender.send(line)));
            missing
        };
        wait::until_equal("the missing lines", &0, || send(&[&kept, &stopped]));
        let began = Instant::now();
        wait::until("the silence has lasted longer than a server's would", || {
            send(&[]);
            assert!(
                is_ejected(site, &route, ENDPOINTS[0])
                    .or(is_ejected(site, &route, ENDPOINTS[1]))
                    .is_err()
            );
            (began.elapsed().as_secs() >= 5).then_some(()).ok_or_else(String::new)
        });
        drop(stopped);
        let began = Instant::now();
        send(&[]);
        wait::until_equal("the missing lines", &0, || send(&[&kept]));
        writeln!(
            std::io::stderr(),
            "{mode:?}: all senders had moved after {:.1?}",
            began.elapsed()
        )
        .ok();
        wait::until("the collector is shown as ejected", || {
            is_ejected(site, &route, ENDPOINTS[1])
        });
    }
}

pub(crate) fn ntp_check_finds_an_unsynchronized_server(site: &mut Site) {
    let (address, port) = (site.addresses[IPV4], site.ports());
    let [good, lost] = [ENDPOINTS[0], ENDPOINTS[1]].map(|number| site.lab.v4(number));
    let directory = tempfile::tempdir().expect("a directory");
    let pidfile = format!("pidfile {}/$$", directory.path().display());
    let chronyd = format!("/usr/sbin/chronyd -x -u root 'cmdport 0' 'bindcmdaddress /' \"{pidfile}\"");
    let _servers = [(ENDPOINTS[0], "'local stratum 3'"), (ENDPOINTS[1], "")].map(|(number, source)| {
        site.lab
            .boxes()
            .start(number, &format!("{chronyd} -d 'port {port}' allow {source}"))
    });
    let line = format!("expose time --udp --address {address} --port {port} --to {good} --to {lost} --check ntp");
    site.lab.guideway(1, &line).expect("served");
    wait::until("the check names the server", || {
        let healths = site.lab.guideway(1, "get endpointhealths -o yaml")?;
        let is_named = healths.contains(&format!("the clock of NTP server {lost}:{port} is not synchronized"));
        (is_named && healths.contains("health: Up"))
            .then_some(())
            .ok_or(healths)
    });
    let client = format!("{chronyd} -Q -t 30 'port 0' 'server {address} port {port} iburst maxsamples 1' 2>&1");
    let output = site.lab.must(UNCONFIGURED, &client);
    assert!(output.contains("System clock wrong by"), "{output}");
}
