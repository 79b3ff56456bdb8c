//! On the install guide's cluster, an operator gets from a line in the database's log to its client, and watches it through a power cut.
//! The browser trusts the cluster's CA as the guide says, and makes no exceptions.
//!
//! Needs Chromium, and the tools: certutil, openssl.

use std::net::SocketAddr;
use std::path::Path;

use guideway_chaos_tests::boxes::Boxes;
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::{page, repository, wait};
use rustix::process::Signal;

use super::{PORT, RUN, follow_install_guide, run_on};

/// The address and port of the last client that the database has logged.
fn last_logged(postgres: &Postgres) -> Option<String> {
    let log = postgres.log();
    let mut clients = log
        .iter()
        .filter_map(|line| line.split_once("connection received: host=192.0.2.100 port="));
    clients
        .next_back()
        .map(|(_, port)| format!("192.0.2.100:{}", port.trim()))
}

/// Gives the client's machine a home directory whose browser trusts the cluster's CA.
fn trust_authority(boxes: &Boxes) -> String {
    let home = boxes.folder(4).display().to_string();
    let blocks = page::blocks(Path::new("docs/start/install.md"));
    let block = blocks
        .iter()
        .find(|block| block.text.contains("certutil"))
        .expect("the guide has the step");
    let copy = format!(
        "cd {home}; cp {}/data/identity/browser-ca.crt .",
        boxes.folder(1).display()
    );
    boxes
        .run(4, &format!("{copy}\n{}", block.text), &[("HOME", &home)])
        .expect("the CA is trusted");
    home
}

/// Serves a foreign name with a certificate from the cluster's CA key. Chromium refuses it, but not if it trusts `ca.crt`.
fn cluster_cannot_impersonate_a_site(boxes: &Boxes, home: &str) {
    let identity = boxes.folder(1).join("data/identity").display().to_string();
    let setup = format!(
        "cd {home}; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=bank -keyout bank.key \
           -out bank.crt -addext subjectAltName=DNS:bank.example -addext basicConstraints=CA:FALSE -CA {identity}/ca.crt \
           -CAkey {identity}/ca.key
         mkdir -p trusting/.pki/nssdb; certutil -d sql:trusting/.pki/nssdb -A -t C,, -n guideway -i {identity}/ca.crt"
    );
    boxes.run(4, &setup, &[]).expect("a certificate");
    let files = format!("-cert {home}/bank.crt -key {home}/bank.key -cert_chain {identity}/ca.crt");
    let _server = boxes.start(4, &format!("openssl s_server -www -accept 127.0.0.1:443 {files}"));
    let page = |home: &str| {
        let command = "chromium --headless --no-sandbox --no-proxy-server --host-resolver-rules='MAP bank.example 127.0.0.1' \
                       --dump-dom https://bank.example/ 2>&1";
        boxes.run(4, command, &[("HOME", home)])
    };
    wait::until("a browser that trusts ca.crt is deceived", || {
        page(&format!("{home}/trusting")).and_then(|page| page.contains("s_server").then_some(()).ok_or(page))
    });
    let page = page(home).expect("a page");
    // Chromium's certificate errors are those from -200 on.
    assert!(page.contains("net_error -2") && !page.contains("s_server"), "{page}");
}

#[test]
fn a_browser_follows_a_client_from_the_servers_log_through_a_power_cut() {
    let boxes = Boxes::make(4);
    let postgres = Postgres::start_inside(boxes.inside(4), Boxes::address(4), PORT);
    let (mut running, owner) = follow_install_guide(&boxes);
    let floating = SocketAddr::new(Boxes::address(100).into(), PORT);
    wait::until("the database logs its clients", || {
        postgres.psql(floating, "alter system set log_connections = on")
    });
    postgres
        .psql(postgres.address(), "select pg_reload_conf()")
        .expect("a reload");
    let mut client = postgres.psql_session(floating);
    client.send(&format!("select '{}' \\watch 0.5", "x".repeat(84)));
    let logged = wait::until("a line in the log", || {
        last_logged(&postgres).ok_or_else(|| postgres.log().join("\n"))
    });

    let found = |flags: &str| run_on(&boxes, 1, &format!("guideway sessions list {flags}"), "");
    let port = logged.trim_start_matches("192.0.2.100");
    for flags in [
        format!("--source {logged}"),
        format!("--source {port} --port {PORT} --survives yes"),
    ] {
        wait::until(&flags, || {
            let table = found(&flags)?;
            (table.contains(" 192.0.2.4:") && table.ends_with(" default/postgres\n"))
                .then_some(())
                .ok_or(table)
        });
    }
    for flags in ["--survives no", "--port 1", "--source :1"] {
        assert_eq!(found(flags).expect("a list"), "No sessions found.\n");
    }

    let token = run_on(&boxes, 1, "guideway token create jane --role maintainer", "").expect("a token");
    let home = trust_authority(&boxes);
    cluster_cannot_impersonate_a_site(&boxes, &home);
    let variables = [
        "no_proxy=*".to_owned(),
        format!("HOME={home}"),
        "GUIDEWAY_DASHBOARD=https://192.0.2.100:7443/ui/".to_owned(),
        format!("GUIDEWAY_TOKEN={}", token.trim()),
        format!("GUIDEWAY_LOGGED={logged}"),
        format!("GUIDEWAY_OWNER=box-{owner}"),
    ];
    let script = repository::root().join("scripts/ui.sh").display().to_string();
    let command = [script, "--e2e".to_owned(), "on-call".to_owned()];
    let mut browser = Process::start("env", variables.into_iter().chain(boxes.inside(4)).chain(command));

    browser.wait_for_line("cut the power");
    boxes.on_switch(&format!("ip link set port{owner} down"));
    running.remove(usize::from(owner) - 1).end(Signal::KILL);
    browser.wait_for_line("restore the power");
    boxes.on_switch(&format!("ip link set port{owner} up"));
    running.push(boxes.start(owner, RUN));
    browser.wait_for_line("1 passed");

    let closed =
        format!("guideway get closedsessions -A --field-selector status.sourceAddress={logged},spec.port={PORT}");
    let closed = run_on(&boxes, 1, &closed, "").expect("a list");
    assert!(closed.contains(" killed"), "{closed}");
}
