//! Promise: with the filter and the action in deploy/fail2ban, fail2ban bans a client that fails at TLS on one node from all nodes,
//! and lifts the ban again.
//!
//! See docs/tasks/bans.md. Needs fail2ban, as Debian packages it, and the tools: openssl.

use std::fs;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Cluster, Endpoint, binary, manifest, program, repository, wait};
use serde_json::{Value, json};

const NODES: [usize; 3] = [0, 1, 2];

/// A server with the jail `web_tls`, which reads the first node's log. All its files are in one directory.
struct Fail2ban {
    directory: PathBuf,
    _server: Process,
}

pub(crate) fn fail2ban_bans_and_unbans_on_every_node(cluster: &Cluster) {
    let (api, [tcp, tls]) = (cluster.api(0), [(); 2].map(|()| cluster.free_port()));
    let endpoint = Endpoint::start("db", cluster.addresses().endpoint(0));
    let listeners = json!([
        {"name": "tcp", "port": tcp, "protocol": "TCP"},
        manifest::terminating_listener("tls", tls, "site"),
    ]);
    let gateway = manifest::gateway_with("edge", listeners);
    api.apply_together(&[
        Certificate::make(cluster.directory(), "site.test").secret("site"),
        gateway.clone(),
        manifest::backend("db", &[endpoint.address()]),
        manifest::tcp_route_to_backend("db", "edge", "tcp", "db"),
    ]);
    api.wait_condition(&gateway, "Programmed", "True");
    let fail2ban = Fail2ban::start(cluster);
    let (client, served) = (cluster.addresses().client(5), Answer::Label("db".to_owned()));
    let wait_answer = |wanted: &Answer| {
        for node in NODES {
            wait::until(&format!("{wanted:?} from node {node}"), || {
                match traffic::ask(cluster.listener(node, tcp), client) {
                    Ok(answer) if answer == *wanted => Ok(()),
                    other => Err(format!("{other:?}\n{}", fail2ban.log())),
                }
            });
        }
    };
    let bans = || api.list("/apis/guideway.dev/v1alpha1/bans", 10).expect("a list");
    wait_answer(&served);

    for _ in 0..3 {
        let from = SocketAddr::new(client.into(), 0);
        let mut stream = traffic::connect_from(cluster.listener(0, tls), from).expect("a connection");
        stream.write_all(b"GET / HTTP/1.1\r\n\r\n").expect("a request");
        // Ends with an alert or a reset.
        stream.read_to_end(&mut Vec::new()).ok();
    }
    wait_answer(&Answer::Rejected);
    let spec = bans()[0]["spec"].take();
    assert_eq!(
        (&spec["cidrs"], &spec["closeSessions"]),
        (&json!([format!("{client}/32")]), &json!(true))
    );
    assert!(spec["until"].is_string(), "{spec}");
    fail2ban.must(&format!("set web_tls unbanip {client}"));
    wait_answer(&served);

    fail2ban.must("set web_tls bantime -1");
    fail2ban.must("set web_tls banip 2001:db8::7");
    let permanent = json!({"cidrs": ["2001:db8::7/128"], "closeSessions": true});
    wait::until("a permanent Ban", || {
        let specs: Vec<Value> = bans().iter().map(|ban| ban["spec"].clone()).collect();
        (json!(specs) == json!([permanent]))
            .then_some(())
            .ok_or_else(|| format!("{specs:?}\n{}", fail2ban.log()))
    });
    assert!(!fail2ban.log().contains("ERROR"), "{}", fail2ban.log());
}

#[test]
fn the_filter_matches_only_verified_clients() {
    let line = |protocol: &str, client: &str, sni: &str, reason: &str| {
        let start = r#""time":"2026-03-01T12:00:00.007Z","event":"close""#;
        let names = r#""listener":"shop/edge/tls","route":"""#;
        let sni = Value::from(sni);
        format!(
            r#"{{{start},"protocol":"{protocol}",{names},"client":"{client}","sni":{sni},"duration_ms":1,"reason":"{reason}"}}"#
        )
    };
    let misleading = r#"","client":"192.0.2.66:1","reason":"bad_hello"}"#;
    let lines = [
        line("tcp", "192.0.2.1:40000", "a.test", "no_sni_match"),
        line("tcp", "[2001:db8::2]:40000", "a.test", "bad_client_certificate").replace('}', r#","client_rtt_us":30}"#),
        line("tcp", "192.0.2.3:40000", misleading, "no_sni_match"),
        line("tcp", "192.0.2.4:40000", misleading, "client_fin"),
        line("tcp", "192.0.2.5:40000", "", "rate_limited"),
        line("tcp", "192.0.2.6:40000", "", "banned"),
        line("udp", "192.0.2.7:40000", "", "bad_hello"),
    ];
    let directory = tempfile::tempdir().expect("a directory");
    let log = directory.path().join("access.log");
    fs::write(&log, lines.join("\n") + "\n").expect("a log");
    let filter = repository::root().join("deploy/fail2ban/filter.d/guideway.conf");
    let found = program::must(
        program::command("fail2ban-regex")
            .args(["--out", "ip"])
            .args([log, filter]),
    );
    assert_eq!(Vec::from_iter(found.lines()), ["192.0.2.1", "2001:db8::2", "192.0.2.3"]);
}

impl Fail2ban {
    fn start(cluster: &Cluster) -> Fail2ban {
        let directory = cluster.directory().join("fail2ban");
        for part in ["action.d", "filter.d"] {
            let file = Path::new(part).join("guideway.conf");
            fs::create_dir_all(directory.join(part)).expect("a directory");
            let shipped = repository::root().join("deploy/fail2ban").join(&file);
            fs::copy(shipped, directory.join(file)).expect("a copy");
        }
        let (own, log, guideway) = (directory.display(), cluster.log_file(0), binary::guideway());
        let server = format!(
            "[Definition]\nloglevel = INFO\nlogtarget = {own}/log\nsyslogsocket = auto\nsocket = {own}/socket\npidfile = {own}/pid\n\
             dbfile = None\ndbpurgeage = 1d\nallowipv6 = yes\n"
        );
        let jail = format!(
            "[web_tls]\nenabled = true\nbackend = polling\nfilter = guideway\nlogpath = {}\nmaxretry = 3\nfindtime = 10m\nbantime = 2w\n\
             ignoreself = false\nusedns = no\naction = guideway[name=web_tls, guideway=\"{}\", access=\"--kubeconfig={}\"]\n",
            log.display(),
            guideway.display(),
            cluster.kubeconfig().display()
        );
        fs::write(directory.join("fail2ban.conf"), server).expect("a file");
        fs::write(directory.join("jail.conf"), jail).expect("a file");
        let server = Process::start(
            program::find("fail2ban-server"),
            ["-f", "-c", &own.to_string(), "start"],
        );
        wait::until("fail2ban is ready", || {
            let output = server.tail();
            output.contains("Server ready").then_some(()).ok_or(output)
        });
        Fail2ban {
            directory,
            _server: server,
        }
    }

    fn must(&self, line: &str) {
        let mut command = program::command("fail2ban-client");
        program::must(command.arg("-c").arg(&self.directory).args(line.split(' ')));
    }

    fn log(&self) -> String {
        fs::read_to_string(self.directory.join("log")).unwrap_or_default()
    }
}
