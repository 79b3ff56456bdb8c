//! Promise: with the manifests of `guideway import nginx`, clients land where the real nginx sends them.
//!
//! Needs nginx and the tools: openssl.

use std::fmt::Debug;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::tls_server::{self, TlsServer};
use guideway_chaos_tests::workload::listen;
use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Cluster, Endpoint, binary, program, wait};

/// Both load balancers on one configuration. They cannot share a socket, so `ADDRESS` stands for an address of each.
struct Pair {
    /// nginx's address, and that of a node.
    addresses: [Ipv4Addr; 2],
    _nginx: Process,
}

impl Pair {
    /// Writes `nginx.conf` with this `stream` block in the cluster's directory.
    fn start(cluster: &Cluster, stream: &str) -> Pair {
        let (directory, own) = (cluster.directory().display(), cluster.addresses().endpoint(20));
        let write = |name: &str, text: &str| std::fs::write(cluster.directory().join(name), text).expect("a file");
        let config = format!(
            "load_module /usr/lib/nginx/modules/ngx_stream_module.so;\ndaemon off;\nmaster_process off;\n\
             pid {directory}/nginx.pid;\nevents {{}}\nstream {{\n{stream}\n}}"
        );
        write("real.conf", &config.replace("ADDRESS", &own.to_string()));
        write("nginx.conf", &config.replace("ADDRESS", "*"));
        let nginx = Process::start(
            program::find("nginx"),
            ["-e", "stderr", "-c", &format!("{directory}/real.conf")],
        );
        let mut import = program::command(&binary::guideway().to_string_lossy());
        write(
            "imported.yaml",
            &program::must(import.args([
                "import",
                "nginx",
                "--allow-loopback",
                &format!("{directory}/nginx.conf"),
            ])),
        );
        CommandLine::new(cluster.kubeconfig()).must(&format!("apply -f {directory}/imported.yaml"));
        Pair {
            addresses: [own, cluster.addresses().base()],
            _nginx: nginx,
        }
    }

    /// Waits until `observe` gives the expected result through each of the two.
    fn agree<T: Debug + PartialEq>(&self, port: u16, expected: &T, mut observe: impl FnMut(SocketAddr) -> T) {
        for (name, address) in ["nginx", "Guideway"].into_iter().zip(self.addresses) {
            wait::until_equal(name, expected, || observe(SocketAddr::from((address, port))));
        }
    }
}

#[test]
fn weights_acls_and_sni_agree() {
    let cluster = Cluster::start_single();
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
    let (allowed, denied) = (addresses.client(0), addresses.client(1));
    let upstream = format!("upstream db {{ server {red} weight=3; server {blue}; }}");
    std::fs::write(cluster.directory().join("db.upstream"), upstream).expect("a file");
    let stream = format!(
        "include *.upstream;\n\
         map $ssl_preread_server_name $name {{ hostnames; *.shop.example {shop}; default {rest}; }}\n\
         map $ssl_preread_protocol $target {{ '' {red}; default $name; }}\n\
         server {{ listen ADDRESS:{plain}; deny {denied}; proxy_pass db; }}\n\
         server {{ listen ADDRESS:{tls}; ssl_preread on; proxy_pass $target; }}"
    );
    let pair = Pair::start(&cluster, &stream);
    let apply = format!("apply -f {}/nginx.conf", cluster.directory().display());
    CommandLine::new(cluster.kubeconfig()).fails(1, &apply, "guideway import nginx");

    pair.agree(plain, &[6, 2, 0], |listener| {
        [(allowed, "red"), (allowed, "blue"), (denied, "red")].map(|(client, wanted)| {
            let answers = (0..8).map(|_| traffic::ask(listener, client));
            answers
                .filter(|answer| matches!(answer, Ok(Answer::Label(label)) if label == wanted))
                .count()
        })
    });
    pair.agree(
        tls,
        &["CN=shop", "CN=rest"].map(|name| Ok(name.to_owned())),
        |listener| {
            ["a.b.shop.example", "shop.example"].map(|name| tls_server::subject(listener, &["-servername", name]))
        },
    );
    pair.agree(tls, &Some("red".to_owned()), |listener| {
        traffic::greeting_after(listener, allowed, "SSH-2.0-client\n").ok()
    });
}

#[test]
fn resets_limits_and_half_closes_agree() {
    let cluster = Cluster::start_single();
    let (addresses, [reset, limited, closing, half]) = (cluster.addresses(), [(); 4].map(|()| cluster.free_port()));
    let [red, blue] =
        [("red", 0), ("blue", 1)].map(|(label, number)| Endpoint::start(label, addresses.endpoint(number)));
    let listener = std::net::TcpListener::bind((addresses.endpoint(2), 0)).expect("a free port");
    let (resetting, [red_address, blue_address]) =
        (listener.local_addr().unwrap(), [&red, &blue].map(Endpoint::address));
    let _resetting = listen::Tcp::start(listener, |stream, _| {
        stream.peek(&mut [0])?;
        socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO))
    });
    // It replies to a FIN if it is asked to, and otherwise keeps the connection.
    let listener = std::net::TcpListener::bind((addresses.endpoint(3), 0)).expect("a free port");
    let (late, kept) = (listener.local_addr().unwrap(), Arc::new(Mutex::new(Vec::new())));
    let _late = listen::Tcp::start(listener, move |mut stream, _| {
        if stream.read_to_end(&mut Vec::new())? > 0 {
            return stream.write_all(b"late");
        }
        kept.lock().expect("no panic").push(stream);
        Ok(())
    });
    let stream = format!(
        "server {{ listen ADDRESS:{closing}; proxy_pass {late}; }}\n\
         server {{ listen ADDRESS:{half}; proxy_half_close on; proxy_pass {late}; }}\n\
         upstream reset {{ server {red_address}; server {resetting} fail_timeout=1h; }}\n\
         server {{ listen ADDRESS:{reset}; proxy_pass reset; }}\n\
         upstream limited {{ server {red_address} max_conns=1; server {blue_address} max_conns=2 max_fails=0; }}\n\
         server {{ listen ADDRESS:{limited}; proxy_pass limited; }}"
    );
    let (pair, client) = (Pair::start(&cluster, &stream), addresses.client(0));
    pair.agree(reset, &5, |listener| {
        (0..10)
            .filter(|_| traffic::greeting_after(listener, client, "hello\n").is_ok_and(|label| label == "red"))
            .count()
    });
    pair.agree(limited, &"blue blue red".to_owned(), |listener| {
        let held = Vec::from_iter((0..5).filter_map(|_| traffic::Session::open(listener, client).ok()));
        let mut labels = Vec::from_iter(held.iter().map(|session| session.label()));
        labels.sort_unstable();
        labels.join(" ")
    });
    for (port, request, reply) in [(closing, "", ""), (half, "request", "late")] {
        pair.agree(port, &Some(reply.to_owned()), |listener| {
            let mut stream = traffic::connect_from(listener, (client, 0).into()).ok()?;
            stream.write_all(request.as_bytes()).ok()?;
            stream.shutdown(std::net::Shutdown::Write).ok()?;
            std::io::read_to_string(stream).ok()
        });
    }
}

#[test]
fn real_ip_and_udp_agree() {
    let cluster = Cluster::start_single();
    let (addresses, proxied, udp) = (cluster.addresses(), cluster.free_port(), cluster.free_port());
    let red = Endpoint::start("red", addresses.endpoint(0));
    let collectors = [1, 2].map(|number| UdpSocket::bind((addresses.endpoint(number), 0)).expect("a free port"));
    let [first, second] = collectors
        .each_ref()
        .map(|socket| socket.local_addr().expect("it is bound"));
    let [balancer, other, denied] = [0, 1, 2].map(|number| addresses.client(number));
    let stream = format!(
        "server {{ listen ADDRESS:{proxied} proxy_protocol; set_real_ip_from {balancer}; deny {denied}; proxy_pass {}; }}\n\
         upstream logs {{ server {first} down; server {second}; }}\n\
         server {{ listen ADDRESS:{udp} udp; proxy_responses 0; proxy_pass logs; }}",
        red.address()
    );
    let pair = Pair::start(&cluster, &stream);
    // Only the balancer's header counts.
    pair.agree(proxied, &[true, false, true, false], |listener| {
        [(balancer, other), (balancer, denied), (other, denied), (denied, other)].map(|(peer, claimed)| {
            let header = format!("PROXY TCP4 {claimed} {} 4711 {proxied}\r\n", listener.ip());
            traffic::greeting_after(listener, peer, &header).is_ok_and(|label| label == "red")
        })
    });
    collectors[1]
        .set_read_timeout(Some(Duration::from_millis(500)))
        .expect("it is not zero");
    pair.agree(udp, &true, |listener| {
        let (text, mut buffer) = (listener.to_string(), [0; 64]);
        let sender = UdpSocket::bind((other, 0)).expect("a free port");
        sender.send_to(text.as_bytes(), listener).expect("a route");
        collectors[1]
            .recv(&mut buffer)
            .is_ok_and(|length| buffer[..length] == *text.as_bytes())
    });
    collectors[0].set_nonblocking(true).expect("a socket option");
    assert!(
        collectors[0].recv(&mut [0]).is_err(),
        "the server that is down got a datagram"
    );
}
