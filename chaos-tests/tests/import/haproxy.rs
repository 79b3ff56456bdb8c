//! Promise: with the manifests of `guideway import haproxy`, clients land where the real HAProxy sends them, and a
//! service whose access control cannot be translated is left out.
//!
//! Needs HAProxy and the tools: openssl.

mod faults;
mod services;
pub(crate) mod single_writer;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::command_line::{CommandLine, Printed};
use guideway_chaos_tests::haproxy::HaProxy;
use guideway_chaos_tests::tls_server::{self, TlsServer};
use guideway_chaos_tests::workload::traffic::{self, Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, binary, program, tls_client, unprivileged, wait};

/// Both load balancers on one configuration. They cannot share a socket, so `ADDRESS` stands for an address of each.
struct Pair {
    /// HAProxy's address, and that of a node.
    addresses: [Ipv4Addr; 2],
    _haproxy: HaProxy,
}

impl Pair {
    /// Waits until both listen on `port`.
    fn start(cluster: &Cluster, port: u16, sections: &str) -> Pair {
        let text = format!(
            "# written on Windows\ndefaults\n\tmode tcp\n\ttimeout connect 10000 # milliseconds\n\ttimeout client 2m\n\
             \ttimeout server 2m\n{sections}\n"
        );
        let text = text.replace('\n', "\r\n");
        let own = cluster.addresses().endpoint(20);
        let haproxy = HaProxy::start(
            &text.replace("ADDRESS", &own.to_string()),
            SocketAddr::from((own, port)),
        );

        let manifests = cluster.directory().join("imported.yaml");
        let imported = import(cluster.directory(), &text.replace("ADDRESS", "*"), 0);
        std::fs::write(&manifests, &imported.out).expect("a file");
        let applied = CommandLine::new(cluster.kubeconfig()).must(&format!("apply -f {}", manifests.display()));
        assert!(!applied.err.contains("warning"), "{}\n{}", applied.err, imported.out);
        Pair {
            addresses: [own, cluster.addresses().base()],
            _haproxy: haproxy,
        }
    }

    /// Waits until `observe` gives the expected result through each of the two.
    fn agree<T: Debug + PartialEq>(&self, port: u16, expected: &T, mut observe: impl FnMut(SocketAddr) -> T) {
        for (name, address) in ["HAProxy", "Guideway"].into_iter().zip(self.addresses) {
            wait::until_equal(name, expected, || observe(SocketAddr::from((address, port))));
        }
    }
}

fn import(directory: &Path, text: &str, code: i32) -> Printed {
    std::fs::write(directory.join("haproxy.cfg"), text).expect("a file");
    let mut command = program::command(&binary::guideway().to_string_lossy());
    command
        .args(["import", "haproxy", "haproxy.cfg", "--allow-loopback"])
        .current_dir(directory);
    let output = command.output().expect("guideway runs");
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    assert_eq!(output.status.code(), Some(code), "{text}\n{err}");
    Printed { out, err }
}

/// The label of the endpoint that answers, or `none`.
fn backend_for(listener: SocketAddr, client: Ipv4Addr) -> String {
    match traffic::ask(listener, client) {
        Ok(Answer::Label(label)) => label,
        Ok(Answer::Rejected) => "none".to_owned(),
        other => format!("{other:?}"),
    }
}

/// How often each label occurs, such as `blue=1 red=3`.
fn count_by_label(labels: impl Iterator<Item = String>) -> String {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for label in labels {
        *counts.entry(label).or_default() += 1;
    }
    let counts: Vec<String> = counts.iter().map(|(label, count)| format!("{label}={count}")).collect();
    counts.join(" ")
}

fn endpoints(cluster: &Cluster) -> [Endpoint; 3] {
    [("red", 0), ("blue", 1), ("green", 2)]
        .map(|(label, number)| Endpoint::start(label, cluster.addresses().endpoint(number)))
}

#[test]
fn weights_and_backups_agree() {
    let cluster = Cluster::start_single();
    let (port, client) = (cluster.free_port(), cluster.addresses().client(0));
    let [red, blue, green] = endpoints(&cluster);
    let spare = Endpoint::start("spare", cluster.addresses().endpoint(3));
    let [a, b, c, d] = [&red, &blue, &green, &spare].map(Endpoint::address);
    let sections = format!(
        "listen db\n bind ADDRESS:{port}\n default-server check inter 500 fall 2\n server a {a} weight 3\n server b {b}\n \
         server c {c} backup\n server d {d} backup"
    );
    let pair = Pair::start(&cluster, port, &sections);
    let expect = |counts: &str| {
        pair.agree(port, &counts.to_owned(), |listener| {
            count_by_label((0..40).map(|_| backend_for(listener, client)))
        });
    };
    expect("blue=10 red=30");
    drop((red, blue));
    expect("green=40");
    drop(green);
    expect("spare=40");
}

#[test]
fn least_connections_and_stickiness_agree() {
    let cluster = Cluster::start_single();
    let (least, sticky, shared) = (cluster.free_port(), cluster.free_port(), cluster.free_port());
    let running = endpoints(&cluster);
    let servers = format!(" server a {}\n server b {}", running[0].address(), running[1].address());
    let sections = format!(
        "listen least\n bind ADDRESS:{least}\n balance leastconn\n{servers}\n\
         listen sticky\n bind ADDRESS:{sticky}\n stick-table type ip size 1k expire 30m\n stick on src\n{servers}\n\
         listen shared\n bind ADDRESS:{shared}\n stick on src table sticky\n{servers}"
    );
    let pair = Pair::start(&cluster, least, &sections);
    let client = |number: u8| cluster.addresses().client(number);

    // With one connection held, the next ones all go to the other server, as they would not by round robin.
    pair.agree(least, &Some(3), |listener| {
        let held = Session::open(listener, client(0)).ok()?;
        let mut elsewhere = 0;
        for _ in 0..3 {
            let session = Session::open(listener, client(0)).ok()?;
            elsewhere += usize::from(session.label() != held.label());
            session.end().ok()?;
        }
        Some(elsewhere)
    });
    let both = BTreeSet::from(["blue", "red"].map(str::to_owned));
    pair.agree(sticky, &both, |listener| {
        let backends = (1..=6).map(|number| {
            let first = backend_for(listener, client(number));
            let mut later = [shared, sticky, shared, sticky].into_iter();
            let stays = later.all(|port| backend_for(SocketAddr::new(listener.ip(), port), client(number)) == first);
            if stays { first } else { "moved".to_owned() }
        });
        backends.collect::<BTreeSet<String>>()
    });
}

#[test]
fn source_acls_and_the_proxy_protocol_agree() {
    let cluster = Cluster::start_single();
    let (direct, proxied) = (cluster.free_port(), cluster.free_port());
    let red = Endpoint::start("red", cluster.addresses().endpoint(0));
    let clients = [0, 1, 2, 4].map(|number| cluster.addresses().client(number));
    let [first, second, third, _] = clients;
    // The first three clients are in one /30. The rule for the third comes too late to apply.
    let sections = format!(
        "frontend direct\n bind ADDRESS:{direct}\n acl office src {first}/30\n tcp-request connection accept if office\n \
         tcp-request connection reject if {{ src {third} }}\n tcp-request connection reject\n default_backend db\n\
         frontend proxied\n bind ADDRESS:{proxied} accept-proxy\n tcp-request connection reject unless {{ src {first} }}\n \
         default_backend db\n\
         backend db\n tcp-request content reject if {{ src {second} }}\n server a {}",
        red.address()
    );
    let pair = Pair::start(&cluster, direct, &sections);
    let expected = ["red", "none", "red", "none"].map(str::to_owned);
    pair.agree(direct, &expected, |listener| {
        clients.map(|client| backend_for(listener, client))
    });

    pair.agree(proxied, &[true, false, false], |listener| {
        [(first, third), (first, second), (third, first)].map(|(peer, claimed)| {
            let header = format!("PROXY TCP4 {claimed} {} 4711 {proxied}\r\n", listener.ip());
            traffic::greeting_after(listener, peer, &header).is_ok_and(|label| label == "red")
        })
    });
}

#[test]
fn sni_routing_agrees() {
    let cluster = Cluster::start_single();
    let port = cluster.free_port();
    let servers = [(0, "shop"), (1, "mail"), (2, "rest")].map(|(number, name)| {
        let certificate = Certificate::make(cluster.directory(), name);
        TlsServer::start(cluster.addresses().endpoint(number), port, &certificate)
    });
    let [shop, mail, rest] = servers.each_ref().map(TlsServer::address);
    let sections = format!(
        "frontend tls\n bind ADDRESS:{port}\n tcp-request inspect-delay 30s\n \
         tcp-request content accept if {{ req.ssl_hello_type 1 }}\n \
         use_backend shop if {{ req.ssl_sni -i -m end .shop.example }}\n \
         use_backend mail if {{ req.ssl_sni -i mail.example mail.shop.example }}\n default_backend rest\n\
         backend shop\n server a {shop}\nbackend mail\n server a {mail}\nbackend rest\n server a {rest}"
    );
    let pair = Pair::start(&cluster, port, &sections);
    let cases: [(&[&str], &str); 6] = [
        (&["-servername", "a.b.shop.example"], "shop"),
        (&["-servername", "mail.shop.example"], "shop"),
        (&["-servername", "MAIL.example"], "mail"),
        (&["-servername", "shop.example"], "rest"),
        (&["-servername", "other.example"], "rest"),
        (&["-noservername"], "rest"),
    ];
    for (arguments, name) in cases {
        pair.agree(port, &Ok(format!("CN={name}")), |listener| {
            tls_server::subject(listener, arguments)
        });
    }
}

#[test]
fn tls_and_plaintext_on_one_port_agree() {
    let cluster = Cluster::start_single();
    let port = cluster.free_port();
    let web = TlsServer::start(
        cluster.addresses().endpoint(0),
        port,
        &Certificate::make(cluster.directory(), "web"),
    );
    let ssh = Endpoint::start("ssh", cluster.addresses().endpoint(1));
    let sections = format!(
        "frontend both\n bind ADDRESS:{port}\n tcp-request inspect-delay 1s\n \
         tcp-request content accept if {{ req.ssl_hello_type 1 }}\n use_backend web if {{ req.ssl_hello_type 1 }}\n \
         default_backend ssh\nbackend web\n server a {}\nbackend ssh\n server a {}",
        web.address(),
        ssh.address()
    );
    let pair = Pair::start(&cluster, port, &sections);
    pair.agree(port, &Ok("CN=web".to_owned()), |listener| {
        tls_server::subject(listener, &["-servername", "a.example"])
    });
    let client = cluster.addresses().client(0);
    // The second client waits for the server.
    for first in ["SSH-2.0-client\n", ""] {
        pair.agree(port, &Some("ssh".to_owned()), |listener| {
            traffic::greeting_after(listener, client, first).ok()
        });
    }
}

/// The usual file for Kubernetes API servers, and the same with a check port per server.
#[test]
fn https_checks_agree() {
    let cluster = Cluster::start_single();
    let [own, apart, first, second] = [(); 4].map(|()| cluster.free_port());
    let host = |number: u8| cluster.addresses().endpoint(number);
    let certificate = Certificate::make(cluster.directory(), "api");
    // Plain servers accept connections, and fail a check over TLS.
    let [red, blue, _] = endpoints(&cluster);
    let api = TlsServer::start(host(0), first, &certificate);
    let _plain = Endpoint::start_at("plain", SocketAddr::from((host(1), second)));
    let check = "option httpchk GET /readyz\n http-check expect status 200\n default-server check check-ssl verify none inter 1s";
    let sections = format!(
        "listen apart\n bind ADDRESS:{apart}\n {check}\n server a {} port {first}\n server b {} port {second}\n\
         listen own\n bind ADDRESS:{own}\n {check}\n server a {}\n server b {}",
        red.address(),
        blue.address(),
        api.address(),
        blue.address()
    );
    let pair = Pair::start(&cluster, apart, &sections);
    pair.agree(apart, &"red=4".to_owned(), |listener| {
        count_by_label((0..4).map(|_| backend_for(listener, cluster.addresses().client(0))))
    });
    pair.agree(own, &[(); 2].map(|()| Ok("CN=api".to_owned())), |listener| {
        [(); 2].map(|()| tls_server::subject(listener, &[]))
    });
}

#[test]
fn tls_termination_and_client_certificates_agree() {
    let cluster = Cluster::start_single();
    let [port, strict, recent] = [(); 3].map(|()| cluster.free_port());
    let [red, blue, _] = endpoints(&cluster);
    let folder = tempfile::tempdir().expect("a directory");
    let [server, client, untrusted] =
        ["db.example", "client", "untrusted"].map(|name| Certificate::make(folder.path(), name));
    let bundle = folder.path().join("db.pem");
    let parts = [&server.certificate, &server.key].map(|path| std::fs::read(path).expect("a file"));
    std::fs::write(&bundle, parts.concat()).expect("a file");
    unprivileged::own(folder.path());
    let sections = format!(
        "listen db\n bind ADDRESS:{port} ssl crt {bundle} verify required ca-file {}\n \
         use_backend blue if {{ ssl_fc_sni db.example }}\n server a {}\nbackend blue\n server a {}\n\
         frontend choices\n default_backend blue\n \
         bind ADDRESS:{strict} ssl crt {bundle} no-tlsv13 ciphers ECDHE+AESGCM:CHACHA20:!AES128:-CHACHA20\n \
         bind ADDRESS:{recent} ssl crt {bundle} ssl-min-ver TLSv1.3 ciphersuites TLS_AES_256_GCM_SHA384 curves secp384r1:P-256",
        client.certificate.display(),
        red.address(),
        blue.address(),
        bundle = bundle.display(),
    );
    let pair = Pair::start(&cluster, port, &sections);
    for (label, name, certificate, is_served) in [
        ("red", "other.example", Some(&client), true),
        ("blue", "db.example", Some(&client), true),
        ("red", "other.example", Some(&untrusted), false),
        ("red", "other.example", None, false),
    ] {
        pair.agree(port, &is_served, |listener| {
            tls_client::is_greeted(listener, label, &["-servername", name], certificate)
        });
    }
    for (port, arguments, is_served) in [
        (strict, "-cipher ECDHE-ECDSA-AES256-GCM-SHA384", true),
        (strict, "-cipher AES128:CHACHA20", false),
        (strict, "-tls1_3", false),
        (recent, "-groups P-384", true),
        (recent, "-groups X25519", false),
        (recent, "-ciphersuites TLS_AES_128_GCM_SHA256", false),
        (recent, "-tls1_2", false),
    ] {
        pair.agree(port, &(arguments, is_served), |listener| {
            (
                arguments,
                tls_client::is_greeted(listener, "blue", &Vec::from_iter(arguments.split(' ')), None),
            )
        });
    }
}

#[test]
fn skipped_service_sets_the_exit_code() {
    let folder = tempfile::tempdir().expect("a directory");
    let open = "listen open\n bind :1\n log global\n server a 10.0.0.1:1\n";
    let guarded =
        "listen guarded\n bind :2\n tcp-request connection reject unless { src -f office.lst }\n server a 10.0.0.1:2\n";
    let both = format!("{open}{guarded}");

    let Printed { out, err } = import(folder.path(), &both, 7);
    assert!(out.contains("name: open") && !out.contains("guarded"), "{out}");
    assert!(
        err.contains("haproxy.cfg:3: warning: dropped without effect on clients or servers: `log`"),
        "{err}"
    );
    assert!(
        err.contains("haproxy.cfg:7: error: listen guarded is left out"),
        "{err}"
    );

    std::fs::write(folder.path().join("office.lst"), "10.1.0.0/16\n").expect("a file");
    assert!(import(folder.path(), &both, 0).out.contains("10.1.0.0/16"));

    for (text, message) in [
        ("listen web\n mode http\n bind :1\n stats enable\n", "with servers"),
        ("stream {\n}\n", "guideway import nginx haproxy.cfg"),
        ("vrrp_instance a {\n}\n", "guideway import keepalived haproxy.cfg"),
        (
            "apiVersion: metallb.io/v1beta1\n",
            "guideway import metallb haproxy.cfg",
        ),
        ("\nbind :1\n", "haproxy.cfg:2: "),
    ] {
        let Printed { out, err } = import(folder.path(), text, 1);
        assert!(out.is_empty() && err.contains(message), "{out}{err}");
    }
}

#[test]
fn apply_names_the_importer_and_either_importer_takes_the_pair() {
    let cluster = Cluster::start_single();
    let files = [
        ("haproxy", "listen db\n bind *:1\n server a 10.0.0.1:1\n"),
        (
            "keepalived",
            "vrrp_instance a {\n virtual_ipaddress {\n 192.0.2.9\n }\n}\n",
        ),
        (
            "metallb",
            "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {name: a}\n",
        ),
    ];
    let [haproxy, keepalived, _] = files.map(|(format, text)| {
        let path = cluster.directory().join(format);
        std::fs::write(&path, text).expect("a file");
        let (apply, pointer) = (
            format!("apply -f {}", path.display()),
            format!("guideway import {format}"),
        );
        CommandLine::new(cluster.kubeconfig()).fails(1, &apply, &pointer);
        path.display().to_string()
    });
    let [one, other] = [
        ["haproxy", &haproxy, "--keepalived", &keepalived],
        ["keepalived", &keepalived, "--haproxy", &haproxy],
    ]
    .map(|arguments| {
        program::must(
            program::command(&binary::guideway().to_string_lossy())
                .arg("import")
                .args(arguments),
        )
    });
    assert!(
        one.contains("addresses: [\"192.0.2.9\"]") && one == other,
        "{one}\n{other}"
    );
}
