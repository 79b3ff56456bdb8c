//! Promise: the commands of docs/start/rest-api.md lead from a token to a route that carries traffic, deploy its servers without a failed
//! request, and find and close its sessions.
//!
//! Needs kubectl and the tools: curl.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use guideway_chaos_tests::kubectl::Kubectl;
use guideway_chaos_tests::page::{self, Block};
use guideway_chaos_tests::workload::traffic::{Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, binary, manifest, wait};

pub(crate) fn rest_guide_commands_work(cluster: &Cluster) {
    let endpoint = Endpoint::start("db", cluster.addresses().endpoint(0));
    let port = cluster.free_port();
    let second = SocketAddr::from((cluster.addresses().endpoint(1), port));
    let upgrades = TcpListener::bind((cluster.addresses().endpoint(2), 0)).expect("a port");
    let variables = [
        ("UPGRADES", upgrades.local_addr().expect("an address").to_string()),
        ("BINARY", binary::guideway().display().to_string()),
        ("PORT", port.to_string()),
        ("SERVER", endpoint.address().to_string()),
        ("SECOND_SERVER", second.to_string()),
    ];
    let blocks = page::blocks(Path::new("docs/start/rest-api.md"));
    assert_eq!(blocks.len(), 12, "the blocks of docs/start/rest-api.md");
    let [token, setup, create, read, change, problems] = std::array::from_fn(|index| &blocks[index]);
    let [deploy, list, follow, close, closed, delete] = std::array::from_fn(|index| &blocks[6 + index]);
    let kubectl = Kubectl::new(cluster.kubeconfig());
    // Each block runs in its own shell, so each needs the definitions.
    let shell = |block: &Block| {
        let script = format!(
            "guideway() {{ \"$BINARY\" \"$@\"; }}\nupgrade() {{ curl -sS --noproxy '*' \"$UPGRADES/$1\"; }}\n{}{}",
            setup.text, block.text
        );
        kubectl.shell(&script, &variables)
    };
    let run = |block: &Block| {
        shell(block).unwrap_or_else(|failure| panic!("docs/start/rest-api.md:{}: {failure}", block.line))
    };

    // As the demo does, whose servers are on loopback too.
    cluster.api(0).apply(&manifest::any_endpoint_policy("default"));
    run(token);
    wait::until("the token is accepted", || shell(problems));

    run(create);
    cluster.wait_traffic(&[0, 1, 2], port, "the endpoint", |answer| {
        matches!(answer, Answer::Label(_))
    });
    let shows = |block: &Block, text: &str| {
        wait::until(text, || {
            shell(block).and_then(|body| body.contains(text).then_some(()).ok_or(body))
        });
    };
    shows(read, r#""phase":"Serving""#);
    assert!(shell(create).is_err_and(|failure| failure.contains("409")));
    run(change);
    shows(problems, r#""reason":"EndpointDown""#);

    let servers = [endpoint, Endpoint::start_at("db", second)];
    wait::until("both servers are up", || {
        shell(problems).and_then(|body| (!body.contains("EndpointDown")).then_some(()).ok_or(body))
    });
    let servers = deploy_under_load(cluster, port, servers, &upgrades, || drop(run(deploy)));

    let session = wait::until("a session to db-1", || {
        let session = Session::open(cluster.listener(0, port), cluster.addresses().client(0))
            .map_err(|error| error.to_string())?;
        (session.label() == "new-0")
            .then_some(session)
            .ok_or_else(|| "db-2".to_owned())
    });
    shows(list, r#""server":"db-1""#);
    assert!(!run(list).contains(&servers[1].address().to_string()));
    shows(follow, r#""type":"ADDED""#);
    run(close);
    assert!(session.into_stream().read_exact(&mut [0]).is_err());
    shows(closed, r#""closeReason":"killed"#);

    run(delete);
    cluster.wait_traffic(&[0, 1, 2], port, "a closed port", |answer| {
        matches!(answer, Answer::Refused)
    });
}

/// Runs `deploy` while clients hold sessions through every node, and restarts a server whenever it calls `upgrades`.
fn deploy_under_load(
    cluster: &Cluster,
    port: u16,
    servers: [Endpoint; 2],
    upgrades: &TcpListener,
    deploy: impl FnOnce(),
) -> [Endpoint; 2] {
    let (is_done, served) = (AtomicBool::new(false), AtomicU64::new(0));
    let serve_more = || {
        let before = served.load(Ordering::Relaxed);
        wait::until_equal("clients are served", &true, || {
            served.load(Ordering::Relaxed) > before + 20
        });
    };
    std::thread::scope(|scope| {
        let _stop = wait::StopOnDrop(&is_done);
        for node in 0..3 {
            let (listener, client, is_done, served) = (
                cluster.listener(node, port),
                cluster.addresses().client(1),
                &is_done,
                &served,
            );
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) {
                    let mut session = Session::open(listener, client).expect("a session");
                    wait::pause();
                    session.echo("a request").expect("a response");
                    session.end().expect("an orderly end");
                    served.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        upgrades.set_nonblocking(true).expect("non-blocking");
        let restarts = scope.spawn(|| {
            let mut labels = ["new-0", "new-1"].into_iter();
            servers.map(|server| {
                let (mut call, _) = wait::until("the script upgrades a server", || {
                    upgrades.accept().map_err(|error| error.to_string())
                });
                let address = server.address();
                drop(server);
                serve_more();
                let server = Endpoint::start_at(labels.next().expect("a label"), address);
                assert_ne!(call.read(&mut [0; 1024]).expect("a request"), 0);
                call.write_all(b"HTTP/1.0 200 OK\r\n\r\n").expect("a response");
                server
            })
        });
        serve_more();
        deploy();
        restarts.join().expect("both were upgraded")
    })
}
