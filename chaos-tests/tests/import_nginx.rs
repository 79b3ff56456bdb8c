//! Promise: with the manifests of `guideway import nginx`, clients land where the real nginx sends them.
//!
//! Needs nginx and the tools: openssl.

use std::net::{Ipv4Addr, SocketAddr};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::tls_server::{self, TlsServer};
use guideway_chaos_tests::traffic::{self, Answer};
use guideway_chaos_tests::{Cluster, Endpoint, binary, program, wait};

#[test]
fn weights_acls_and_sni_agree() {
    let cluster = Cluster::start();
    let (addresses, plain, tls) = (cluster.addresses(), cluster.free_port(), cluster.free_port());
    let endpoints = [("red", 0), ("blue", 1)].map(|(label, number)| Endpoint::start(label, addresses.endpoint(number)));
    let servers = [(2, "shop"), (3, "rest")].map(|(number, name)| {
        TlsServer::start(
            addresses.endpoint(number),
            tls,
            &Certificate::make(cluster.directory(), name),
        )
    });
    let ([red, blue], [shop, rest]) = (
        endpoints.each_ref().map(Endpoint::address),
        servers.each_ref().map(TlsServer::address),
    );
    let (allowed, denied, own) = (addresses.client(0), addresses.client(1), addresses.endpoint(20));
    let directory = cluster.directory().display();
    let write = |name: &str, text: &str| std::fs::write(cluster.directory().join(name), text).expect("a file");
    let config = format!(
        "load_module /usr/lib/nginx/modules/ngx_stream_module.so;\ndaemon off;\nmaster_process off;\npid {directory}/nginx.pid;\n\
         events {{}}\nstream {{\n include *.upstream;\n\
         map $ssl_preread_server_name $name {{ hostnames; *.shop.example {shop}; default {rest}; }}\n\
         server {{ listen ADDRESS:{plain}; deny {denied}; proxy_pass db; }}\n\
         server {{ listen ADDRESS:{tls}; ssl_preread on; proxy_pass $name; }}\n}}"
    );
    write(
        "db.upstream",
        &format!("upstream db {{ server {red} weight=3; server {blue}; }}"),
    );
    write("real.conf", &config.replace("ADDRESS", &own.to_string()));
    write("nginx.conf", &config.replace("ADDRESS", "*"));
    let arguments = [
        "-e".to_owned(),
        "stderr".to_owned(),
        "-c".to_owned(),
        format!("{directory}/real.conf"),
    ];
    let _nginx = Process::start(program::find("nginx"), arguments);
    let mut import = program::command(&binary::guideway().to_string_lossy());
    write(
        "imported.yaml",
        &program::must(import.args(["import", "nginx", &format!("{directory}/nginx.conf")])),
    );
    CommandLine::new(cluster.kubeconfig()).must(&format!("apply -f {directory}/imported.yaml"));

    CommandLine::new(cluster.kubeconfig()).fails(
        1,
        &format!("apply -f {directory}/nginx.conf"),
        "guideway import nginx",
    );

    for address in [own, addresses.base()] {
        wait::until(&format!("{address} balances, refuses and routes"), || {
            let count = |client: Ipv4Addr, wanted: &str| {
                let answers = (0..8).map(|_| traffic::ask(SocketAddr::from((address, plain)), client));
                answers
                    .filter(|answer| matches!(answer, Ok(Answer::Label(label)) if label == wanted))
                    .count()
            };
            let counts = [count(allowed, "red"), count(allowed, "blue"), count(denied, "red")];
            let subjects = ["a.b.shop.example", "shop.example"].map(|name| {
                tls_server::subject(SocketAddr::from((address, tls)), &["-servername", name]).unwrap_or_default()
            });
            (counts == [6, 2, 0] && subjects == ["CN=shop", "CN=rest"])
                .then_some(())
                .ok_or(format!("{counts:?} {subjects:?}"))
        });
    }
}
