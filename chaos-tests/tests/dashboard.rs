//! Promise: the dashboard works in a real browser. The checks are in `web-ui/e2e/`, and most files start their own demo cluster.

use std::process::Command;

use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site, Topology, VICTIM};
use guideway_chaos_tests::lab::{Setup, name};
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::workload::servers::Server;
use guideway_chaos_tests::{program, repository};

/// Playwright fails if its arguments select no test.
fn playwright(arguments: &[&str]) {
    let script = repository::root().join("scripts/ui.sh");
    program::must(Command::new(script).arg("--e2e").args(arguments));
}

#[test]
fn an_operator_works_in_a_browser_that_survives_its_node() {
    playwright(&["dashboard.spec.ts", "--grep", "@gate"]);
}

#[test]
fn every_page_works() {
    playwright(&[]);
}

/// The page is served by node 1, and all sessions are on the node that loses its power.
#[test]
fn rankings_show_who_is_busy_now() {
    let mut site = Site::start_auto(Topology::Layer2, &Setup::Plain, &Site::layout());
    let (address, number) = (site.addresses[IPV4], ENDPOINTS[0]);
    let server = site.lab.v4(number);
    let _servers = [(7000, "NAT"), (7001, "Proxy")].map(|(port, mode)| {
        let servers = site.lab.inside(number, || [Server::tcp(number, port), Server::udp(number, port, &[server])]);
        for (name, flag) in [("tcp", ""), ("udp", " --udp")] {
            let expose = format!(
                "expose {name}-{port}{flag} --port {port} --address {address} --to {server} --forwarding {mode} --idle-timeout 1h --allow any"
            );
            site.lab.guideway(1, &expose).expect("the service is served");
        }
        servers
    });
    site.lab.settled(address);
    site.lab.move_to(address, VICTIM);
    let clients = Vec::from_iter(site.add_clients(30).iter().map(ToString::to_string)).join(" ");
    let folder = tempfile::tempdir().expect("a directory");
    let power_cut = folder.path().join("power-cut");
    let arguments = [
        "no_proxy=*".to_owned(),
        format!("KUBECONFIG={}", site.lab.kubeconfig(1).display()),
        format!("GUIDEWAY_DASHBOARD={}", site.lab.api(1).url("/ui/")),
        format!("GUIDEWAY_ADDRESS={address}"),
        format!("GUIDEWAY_CLIENTS={clients}"),
        format!("GUIDEWAY_VICTIM={}", name(VICTIM)),
        format!("GUIDEWAY_POWER_CUT={}", power_cut.display()),
        repository::root().join("scripts/ui.sh").display().to_string(),
        "--e2e".to_owned(),
        "rankings".to_owned(),
    ];
    let mut browser = Process::start("env", arguments);
    browser.wait_for_line("cut the power");
    std::fs::write(power_cut, "").expect("the browser starts its clock");
    site.lab.cut_power_unchecked(VICTIM);
    browser.wait_for_line("1 passed");
    println!("{}", browser.output().join("\n"));
}

#[test]
fn role_tenant_can_use_what_it_is_offered() {
    use_every_control("tenant in");
}

#[test]
fn role_viewer_can_use_what_it_is_offered() {
    use_every_control("viewer in");
}

#[test]
fn role_operator_can_use_what_it_is_offered() {
    use_every_control("operator in");
}

#[test]
fn role_administrator_can_use_what_it_is_offered() {
    use_every_control("administrator in");
}

/// Runs the cases of `roles.spec.ts` that have this text in their names, on a cluster with a floating address.
fn use_every_control(cases: &str) {
    let site = Site::start_auto(Topology::Layer2, &Setup::Plain, &Site::layout().patient());
    let _servers = ENDPOINTS.map(|number| site.lab.inside(number, || Server::tcp(number, 7000)));
    program::must(
        Command::new(repository::root().join("scripts/ui.sh"))
            .args(["--e2e", "roles", "--grep", cases])
            .env("no_proxy", "*")
            .env("KUBECONFIG", site.lab.kubeconfig(1))
            .env("GUIDEWAY_DASHBOARD", site.lab.api(1).url("/ui/"))
            .env("GUIDEWAY_ADDRESS", site.addresses[IPV4].to_string())
            .env(
                "GUIDEWAY_SERVERS",
                ENDPOINTS
                    .map(|number| format!("{}:7000", site.lab.v4(number)))
                    .join(" "),
            ),
    );
}
