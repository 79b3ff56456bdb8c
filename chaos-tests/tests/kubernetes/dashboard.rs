//! The dashboard shows the state of each source. The checks are in `web-ui/e2e/kubernetes.spec.ts`.

use std::process::Command;

use guideway_chaos_tests::kubernetes::{Site, connect};
use guideway_chaos_tests::{binary, program, repository};

use super::NODES;

#[test]
fn a_browser_shows_connection_state_and_lag() {
    let site = Site::connected();
    let _pod = site.app_pod("pod", 10);
    let (port, _) = site.expose_app();
    site.wait_only(&NODES, port, "pod");
    let expired = site.kubernetes.kubeconfig("expired", None, "expired");
    connect(&site.cluster, "west", &expired, &[]).expect("the source is created");
    let token = program::must(
        Command::new(binary::guideway())
            .args(["token", "create", "viewer", "--role", "view", "--kubeconfig"])
            .arg(site.cluster.kubeconfig()),
    );
    let token = token.split_whitespace().find(|word| word.starts_with("gwt_"));
    program::must(
        Command::new(repository::root().join("scripts/ui.sh"))
            .args(["--e2e", "kubernetes"])
            .env("GUIDEWAY_DASHBOARD", site.cluster.api(0).url("/ui/"))
            .env("GUIDEWAY_TOKEN", token.expect("a token")),
    );
}
