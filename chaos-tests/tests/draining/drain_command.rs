//! Promise: `guideway drain` returns when no session is left and closes none unless asked to; `undrain` reverses it.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::workload::traffic::{Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, wait};

struct Service<'a> {
    cluster: &'a Cluster,
    cli: CommandLine,
    endpoints: [Endpoint; 2],
    port: u16,
}

impl Service<'_> {
    /// Without health checks, so that a busy machine cannot make one endpoint the last healthy one.
    fn start(cluster: &Cluster) -> Service<'_> {
        let cli = CommandLine::new(cluster.kubeconfig());
        let endpoints =
            [(0, "red"), (1, "blue")].map(|(number, name)| Endpoint::start(name, cluster.addresses().endpoint(number)));
        let (port, red, blue) = (cluster.free_port(), endpoints[0].address(), endpoints[1].address());
        cli.must(&format!("expose db --port {port} --to {red} --to {blue} --check none"));
        Service {
            cluster,
            cli,
            endpoints,
            port,
        }
    }

    /// A session through node-1 to the first endpoint.
    fn session_to_red(&self) -> Session {
        wait::until("a session to red", || {
            let session = Session::open(self.cluster.listener(0, self.port), self.cluster.addresses().client(0));
            let session = session.map_err(|error| error.to_string())?;
            if session.label() == "red" {
                Ok(session)
            } else {
                Err(session.label().to_owned())
            }
        })
    }
}

fn wait_for_output(command: &Process, text: &str) {
    wait::until(&format!("the command prints {text:?}"), || {
        let output = command.tail();
        output.contains(text).then_some(()).ok_or(output)
    });
}

pub(crate) fn an_endpoint_is_drained_with_progress_and_undrained(cluster: &Cluster) {
    let service = Service::start(cluster);
    let (cli, red) = (&service.cli, service.endpoints[0].address());
    let mut session = service.session_to_red();

    let mut drain = cli.start(&format!("drain {red}"));
    wait_for_output(&drain, "1 on node-1");
    session.echo("still open").expect("the drain closes nothing");
    assert!(drain.exited().is_none(), "{}", drain.tail());
    let blue = service.endpoints[1].address();
    cli.fails(6, &format!("drain {blue}"), "use --force");
    session.end().expect("an orderly end");
    assert!(drain.wait().success(), "{}", drain.tail());
    wait_for_output(&drain, &format!("endpoint {red} is drained"));

    assert_eq!(
        cli.must(&format!("undrain {red}")).out,
        format!("endpoint {red} is in service\n")
    );
    let is_red = |answer: &Answer| *answer == Answer::Label("red".to_owned());
    service.cluster.wait_traffic(&[0, 1, 2], service.port, "red", is_red);
    cli.fails(6, &format!("undrain {red}"), "has no Drain");
    cli.fails(6, &format!("drain {}:1", red.ip()), "no Backend and no EndpointSlice");
    cli.fails(6, "drain node-9", "there is no server and no node \"node-9\"");
    assert_eq!(cli.must("get drains -o name").out, "");
}

pub(crate) fn a_running_drain_is_cancelled_or_given_a_deadline(cluster: &Cluster) {
    let service = Service::start(cluster);
    let (cli, red) = (&service.cli, service.endpoints[0].address());
    let mut session = service.session_to_red();

    let mut drain = cli.start(&format!("drain {red}"));
    wait_for_output(&drain, "1 on node-1");
    cli.must(&format!("undrain {red}"));
    assert_eq!(drain.wait().code(), Some(6), "{}", drain.tail());
    wait_for_output(&drain, "was cancelled");

    cli.fails(6, &format!("drain {red} --timeout 1s"), "continues");
    session.echo("still open").expect("a timeout closes nothing");
    cli.must(&format!("drain {red} --close-after 1s --rate 100"));
    session.echo("closed").expect_err("the deadline has closed it");
    let drains = cli.json("drains");
    assert_eq!(drains["items"].as_array().map(Vec::len), Some(1), "{drains}");
    assert_eq!(drains["items"][0]["spec"]["pace"]["sessionsPerSecond"], 100, "{drains}");
}

pub(crate) fn a_node_is_drained_by_name(cluster: &Cluster) {
    let service = Service::start(cluster);
    let session = service.session_to_red();
    let wait_readyz = |wanted: u16| {
        wait::until(&format!("/readyz of node-1 returns {wanted}"), || {
            let response = service
                .cluster
                .api(0)
                .get("/readyz")
                .map_err(|error| error.to_string())?;
            (response.status == wanted).then_some(()).ok_or_else(|| response.text())
        });
    };

    let mut drain = service.cli.start("drain node-1");
    wait_for_output(&drain, "1 on node-1");
    wait_readyz(503);
    session.end().expect("an orderly end");
    assert!(drain.wait().success(), "{}", drain.tail());
    assert_eq!(service.cli.must("undrain node-1").out, "node node-1 is in service\n");
    wait_readyz(200);
}

pub(crate) fn a_drain_says_what_it_waits_for_and_closes_idle_sessions(cluster: &Cluster) {
    let (cli, port) = (CommandLine::new(cluster.kubeconfig()), cluster.free_port());
    let server = TcpListener::bind((cluster.addresses().endpoint(0), 0)).expect("a port");
    let endpoint = server.local_addr().expect("an address");
    cli.must(&format!("expose db --port {port} --to {endpoint} --check none"));
    cli.fails(6, "drain node-1 --keep-affinity", "must not be Keep for a node");
    let ask = || {
        let mut client = TcpStream::connect(cluster.listener(0, port)).expect("a connection");
        client.set_read_timeout(Some(wait::DEADLINE)).expect("a socket");
        client.write_all(b"ping").expect("room");
        let (mut served, _) = server.accept().expect("a connection");
        served.read_exact(&mut [0; 4]).expect("the request");
        (client, served)
    };
    let assert_answer_and_fin = |mut client: TcpStream| {
        let mut answer = String::new();
        client.read_to_string(&mut answer).expect("a FIN");
        assert_eq!(answer, "pong");
    };
    for target in ["node-1".to_owned(), endpoint.to_string()] {
        let [(idle, mut answered), (busy, mut asked)] = [ask(), ask()];
        answered.write_all(b"pong").expect("room");
        let mut drain = cli.start(&format!("drain {target} --force"));
        wait_for_output(
            &drain,
            "1 busy (--close-after, or a deadline with atDeadline: Close, would cut them); \
             1 idle (--close-idle, or closeIdleAfter, would close them)",
        );
        let notes = cli.must(&format!("drain {target} --close-idle 100ms --no-wait")).err;
        assert!(
            notes.contains("open transaction") && notes.contains("DirectReturn"),
            "{notes}"
        );
        assert_answer_and_fin(idle);
        drop(answered);
        wait_for_output(&drain, "1 session is left: 1 on node-1; 1 busy");
        asked.write_all(b"pong").expect("still open");
        assert_answer_and_fin(busy);
        drop(asked);
        assert!(drain.wait().success(), "{}", drain.tail());
        cli.must(&format!("undrain {target}"));
    }
}
