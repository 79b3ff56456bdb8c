//! Promise: the dashboard works in a real browser. The checks are in `web-ui/e2e/`, and most files start their own demo cluster.

use std::process::Command;

use guideway_chaos_tests::lab::Setup;
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site, Topology};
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
