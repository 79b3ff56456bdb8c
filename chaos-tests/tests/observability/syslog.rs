//! Promise: the access log and the audit log reach rsyslog over UDP, TCP and TLS. A collector that is away or stalled
//! slows neither traffic nor writes, and every line is either delivered or counted as lost.
//!
//! Needs rsyslog, and the tools: openssl and ss.

use std::net::SocketAddr;
use std::path::Path;

use guideway_chaos_tests::addresses::Addresses;
use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::in_place::Node;
use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::rsyslog::{Input, Message, Rsyslog};
use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Endpoint, manifest, samples, wait};
use rustix::process::Signal;
use tempfile::TempDir;

const SENT: &str = "guideway_node_syslog_messages_sent_total";
const LOST: &str = "guideway_node_syslog_messages_lost_total";
const QUEUED: &str = "guideway_node_syslog_messages_queued";
const FAILURES: &str = "guideway_node_syslog_connection_failures_total";

struct Site {
    folder: TempDir,
    addresses: Addresses,
    endpoint: Endpoint,
}

impl Site {
    fn new() -> Site {
        let addresses = Addresses::claim();
        Site {
            folder: tempfile::tempdir().expect("a directory"),
            endpoint: Endpoint::start("app", addresses.endpoint(0)),
            addresses,
        }
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    fn collector_address(&self) -> SocketAddr {
        let host = self.addresses.endpoint(1).into();
        SocketAddr::new(host, self.addresses.free_port())
    }

    /// Starts a node with a route, and returns it with the listener's address. No client has connected yet.
    fn serve(&self, settings: &[String]) -> (Node, SocketAddr) {
        let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
        let host = self.addresses.base();
        let node = Node::init(self.path(), host, &settings, &[]);
        let port = self.addresses.free_port();
        let (api, gateway) = (node.member.api(), manifest::gateway("edge", &[("main", port)]));
        api.apply_together(&[
            manifest::backend("app", &[self.endpoint.address()]),
            manifest::tcp_route_to_backend("app", "edge", "main", "app"),
            gateway.clone(),
        ]);
        api.wait_condition(&gateway, "Programmed", "True");
        (node, SocketAddr::from((host, port)))
    }

    fn visit(&self, listener: SocketAddr, client: u8) {
        let answer = traffic::ask(listener, self.addresses.client(client)).expect("a response");
        assert_eq!(answer, Answer::Label("app".to_owned()));
    }

    fn wait_for_visit(&self, rsyslog: &Rsyslog, client: u8) -> Message {
        wait_for(
            rsyslog,
            "access",
            "client",
            &format!("{}:", self.addresses.client(client)),
        )
    }
}

/// Waits for a message with a field that starts with `start`.
fn wait_for(rsyslog: &Rsyslog, log: &str, field: &str, start: &str) -> Message {
    wait::until(&format!("a message of the {log} log with {field} {start}"), || {
        let messages = rsyslog.messages(log);
        let matches = |message: &&Message| message.line[field].as_str().is_some_and(|text| text.starts_with(start));
        messages.iter().find(matches).cloned().ok_or(format!("{messages:?}"))
    })
}

fn sample(node: &Node, metric: &str, log: &str) -> f64 {
    samples::sum(&node.member.metrics(), metric, &[("log", log)])
}

fn wait_for_output(node: &Node, text: &str) {
    wait::until(&format!("the node logs {text}"), || {
        let output = node.log();
        if output.contains(text) { Ok(()) } else { Err(output) }
    });
}

#[test]
fn udp_and_tcp_reach_rsyslog_across_restarts_and_upgrades() {
    let site = Site::new();
    let (udp_address, tcp_address) = (site.collector_address(), site.collector_address());
    let udp = Rsyslog::start(site.path(), udp_address, Input::Udp);
    let tcp = Rsyslog::start(site.path(), tcp_address, Input::Tcp);
    let audit_log = site.path().join("new-directory/audit.log");
    let (mut node, listener) = site.serve(&[
        format!("access_log.syslog = \"tcp://{tcp_address}\""),
        format!("audit = {{ to = {audit_log:?}, syslog = \"udp://{udp_address}\" }}"),
        "syslog.facility = \"local3\"".to_owned(),
    ]);
    site.visit(listener, 0);
    let access = site.wait_for_visit(&tcp, 0);
    assert_eq!(
        (access.header.as_str(), access.sequence),
        ("1 local3.info first guideway access", 1)
    );
    assert_eq!(access.line["route"], "default/app");
    for resource in ["backends", "tcproutes", "gateways"] {
        let audit = wait_for(&udp, "audit", "resource", resource);
        assert_eq!(audit.header, "1 local3.notice first guideway audit");
        wait::until("the file has the same line", || {
            let text = std::fs::read_to_string(&audit_log).map_err(|error| error.to_string())?;
            text.contains(&audit.line.to_string()).then_some(()).ok_or(text)
        });
    }

    drop(tcp);
    site.visit(listener, 1);
    wait_for_output(&node, "cannot send to syslog");
    assert_eq!(sample(&node, QUEUED, "access"), 1.0);
    let tcp = Rsyslog::start(site.path(), tcp_address, Input::Tcp);
    assert_eq!(site.wait_for_visit(&tcp, 1).sequence, 2);
    assert_eq!(sample(&node, LOST, "access"), 0.0);

    let session = traffic::Session::open(listener, site.addresses.client(2)).expect("a session");
    node.upgrade();
    session.end().expect("it has survived");
    site.wait_for_visit(&tcp, 2);
}

#[test]
fn mutual_tls_reaches_only_the_trusted_collector() {
    let site = Site::new();
    let address = site.collector_address();
    let commands = format!(
        "openssl req -x509 -nodes -days 2 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -subj /CN=$N \
         -addext subjectAltName=IP:{} -keyout $N.key -out $N.crt",
        address.ip()
    );
    let [own, client, untrusted] =
        ["collector", "client", "untrusted"].map(|name| Certificate::by_commands(site.path(), name, &commands));
    let start = |own, client_ca| Rsyslog::start(site.path(), address, Input::Tls { own, client_ca });
    let untrusted_collector = start(&untrusted, &client.certificate);
    let (node, listener) = site.serve(&[
        format!("access_log.syslog = \"tls://{address}\""),
        format!("audit.syslog = \"tls://{address}\""),
        format!("syslog.ca_file = {:?}", own.certificate),
        format!("syslog.certificate_file = {:?}", client.certificate),
        format!("syslog.key_file = {:?}", client.key),
    ]);
    site.visit(listener, 0);
    for log in ["access", "audit"] {
        wait::until("the untrusted collector is refused", || {
            (sample(&node, FAILURES, log) > 0.0).then_some(()).ok_or(log.to_owned())
        });
        assert_eq!(sample(&node, SENT, log), 0.0);
    }
    wait_for_output(&node, "certificate");
    drop(untrusted_collector);

    let rsyslog = start(&own, &client.certificate);
    assert_eq!(site.wait_for_visit(&rsyslog, 0).sequence, 1);
    wait_for(&rsyslog, "audit", "resource", "gateways");
    site.visit(listener, 1);
    assert_eq!(site.wait_for_visit(&rsyslog, 1).sequence, 2);
    assert_eq!(sample(&node, LOST, "audit"), 0.0);
}

#[test]
fn stalled_collector_loses_counted_lines_and_no_traffic() {
    const QUEUE: f64 = 100.0;
    let site = Site::new();
    let address = site.collector_address();
    let rsyslog = Rsyslog::start(site.path(), address, Input::Tcp);
    let file = site.path().join("access.log");
    let (node, listener) = site.serve(&[
        format!("access_log.to = {file:?}"),
        format!("access_log.syslog = \"tcp://{address}\""),
        format!("audit.syslog = \"tcp://{address}\""),
        format!("syslog.queue = {QUEUE}"),
    ]);
    rsyslog.signal(Signal::STOP);
    // A burst can also fill the queue. The sender is blocked once a whole round is lost.
    let (mut visits, mut before) = (0_u32, (0.0, 0.0));
    wait::until("the socket and the queue are full", || {
        (0..100).for_each(|_| site.visit(listener, 0));
        visits += 100;
        wait::until_equal("lines in the file", &(visits as usize), || {
            std::fs::read_to_string(&file).unwrap_or_default().lines().count()
        });
        let now = (sample(&node, SENT, "access"), sample(&node, LOST, "access"));
        let (sent, lost) = std::mem::replace(&mut before, now);
        (now == (sent, lost + 100.0)).then_some(()).ok_or(format!("{now:?}"))
    });
    assert_eq!(sample(&node, QUEUED, "access"), QUEUE);
    node.member.api().apply(&manifest::config_map("during-the-stall", ""));

    rsyslog.signal(Signal::CONT);
    wait_for(&rsyslog, "audit", "name", "during-the-stall");
    wait::until_equal("delivered and lost lines", &f64::from(visits), || {
        rsyslog.messages("access").len() as f64 + sample(&node, LOST, "access")
    });
    site.visit(listener, 1);
    assert_eq!(
        site.wait_for_visit(&rsyslog, 1).sequence,
        visits + 1,
        "the gap shows the loss"
    );
}

#[test]
fn unusable_settings_are_refused() {
    let site = Site::new();
    let address = site.collector_address();
    let member = |setting: &str| {
        let mut member = Member::prepare(site.path(), "node", site.addresses.base());
        member.set(setting);
        member
    };
    for (setting, expected) in [
        (
            format!("audit.syslog = \"{address}\""),
            "must be udp://, tcp:// or tls://",
        ),
        (
            format!("audit = {{ to = \"off\", syslog = \"udp://{address}\" }}"),
            "audit.to is \"off\"",
        ),
        ("syslog.ca_file = \"/ca.crt\"".to_owned(), "is only for TLS"),
        ("syslog.key_file = \"/a.key\"".to_owned(), "set both or neither"),
        ("syslog.facility = \"kern\"".to_owned(), "must be \"local0\""),
    ] {
        let refusal = member(&setting).guideway(&["check-config"]).expect_err(&setting);
        assert!(refusal.contains(expected), "{refusal}");
    }
    let missing = site.path().join("missing.crt");
    let member = member(&format!(
        "audit.syslog = \"tls://{address}\"\nsyslog.ca_file = {missing:?}"
    ));
    let refusal = member.guideway(&["run"]).expect_err("no CA");
    assert!(refusal.contains("syslog.ca_file: cannot use"), "{refusal}");
}
