//! Random rule sets, ACLs and clients, against a route in mode Auto and one in mode Proxy. `GUIDEWAY_SEED` draws others.

use std::net::IpAddr;

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::Site;
use guideway_chaos_tests::random::Random;
use guideway_chaos_tests::wait;
use serde_json::{Value, json};

use super::clients::{Visit, add_client};
use super::forwarded_routes;
use super::tools::{Rule, RuleSet, Tool, Verdict};
use crate::forwarding::auto::wait_for_mode;

const ROUNDS: usize = 4;
const VERDICTS: [Verdict; 3] = [Verdict::Accept, Verdict::Drop, Verdict::Reject];

pub(crate) fn with_nftables(site: &mut Site) {
    auto_serves_the_clients_that_the_proxy_serves(site, Tool::Nftables);
}

pub(crate) fn with_iptables(site: &mut Site) {
    auto_serves_the_clients_that_the_proxy_serves(site, Tool::Iptables);
}

pub(crate) fn with_ufw(site: &mut Site) {
    auto_serves_the_clients_that_the_proxy_serves(site, Tool::Ufw);
}

pub(crate) fn with_firewalld(site: &mut Site) {
    auto_serves_the_clients_that_the_proxy_serves(site, Tool::Firewalld);
}

fn auto_serves_the_clients_that_the_proxy_serves(site: &Site, tool: Tool) {
    let seed = std::env::var("GUIDEWAY_SEED").map_or(1, |text| text.parse().expect("a number"));
    let mut random = Random::new(seed + tool as u64);
    let auto = forwarded_routes(site);
    let proxy = ["TCP", "UDP"].map(|protocol| {
        let mut route = Route::new(site, protocol, Mode::Proxy);
        route.inherits_mode = false;
        route.serve(site);
        route
    });
    site.gather_on(1);
    let clients = Vec::from_iter((90..94).flat_map(|last| add_client(site, last)));
    let (mut served, mut refused) = (0, 0);
    for round in 0..ROUNDS {
        let set = RuleSet {
            first_port: auto[0].port,
            last_port: proxy[1].port,
            rules: draw_rules(&mut random, &clients),
            default: VERDICTS[(round + 1) % VERDICTS.len()],
        };
        let acl = draw_acl(&mut random, &clients, round);
        for route in auto.iter().chain(&proxy) {
            route.apply_client_policy(site, acl.clone());
        }
        tool.load(site, 1, &set);
        // A reload may drop the heartbeats for a moment.
        site.gather_on(1);
        let pairs = Visit::all(&auto, &clients)
            .into_iter()
            .zip(Visit::all(&proxy, &clients));
        let context = &format!("{set:?} and {acl}");
        let results: Vec<bool> = std::thread::scope(|scope| {
            let threads = Vec::from_iter(pairs.map(|pair| scope.spawn(move || agreed(pair, context))));
            threads
                .into_iter()
                .map(|thread| thread.join().expect("both modes agree"))
                .collect()
        });
        served += results.iter().filter(|is_served| **is_served).count();
        refused += results.iter().filter(|is_served| !**is_served).count();
    }
    assert!(
        served >= 8 && refused >= 8,
        "{served} were served, and {refused} refused"
    );
    tool.remove(site, 1);
    for route in &auto {
        route.apply_client_policy(site, json!({}));
        wait_for_mode(site, route, Mode::Nat, "");
    }
}

/// Waits until a client is served by both routes or by neither, twice in a row. Returns whether it is served.
fn agreed((auto, proxy): (Visit, Visit), context: &str) -> bool {
    wait::until(&format!("{auto:?} is served like {proxy:?} under {context}"), || {
        let results = [proxy, auto, proxy, auto].map(Visit::is_served);
        let is_agreed = results.iter().all(|is_served| *is_served == results[0]);
        is_agreed.then_some(results[0]).ok_or(format!("{results:?}"))
    })
}

fn draw_rules(random: &mut Random, clients: &[IpAddr]) -> Vec<Rule> {
    let mut rules = Vec::new();
    for client in clients {
        for protocol in ["tcp", "udp"] {
            // A third have no rule of their own.
            let choices = [Verdict::Accept].iter().chain(&VERDICTS);
            if let Some(verdict) = choices.copied().nth(random.below(VERDICTS.len() + 3)) {
                let client = *client;
                rules.push(Rule {
                    client,
                    protocol,
                    verdict,
                });
            }
        }
    }
    rules
}

/// No ACL, one that admits everybody, one that only denies a client, and one that admits some.
fn draw_acl(random: &mut Random, clients: &[IpAddr], round: usize) -> Value {
    let acl = |default: &str, action: &str, cidrs: Value| {
        let rule = json!({"action": action, "principal": {"clientCIDRs": cidrs}});
        json!({"authorization": {"defaultAction": default, "rules": [rule]}})
    };
    let drawn = random.below(clients.len() / 2);
    match round % 4 {
        0 => json!({}),
        1 => acl("Deny", "Allow", json!(["0.0.0.0/0", "::/0"])),
        2 => acl("Allow", "Deny", json!([clients[drawn]])),
        _ => acl("Deny", "Allow", json!(clients[drawn..])),
    }
}
