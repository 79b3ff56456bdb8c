//! The import agrees with HAProxy at limits, under faults, and on what is invalid.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener};
use std::time::Duration;

use guideway_chaos_tests::workload::listen;
use guideway_chaos_tests::workload::traffic::{self, Session};
use guideway_chaos_tests::{Cluster, Endpoint, binary, program, wait};
use socket2::{SockFilter, SockRef};

use super::{Pair, backend_for, endpoints};

#[test]
fn full_servers_and_a_dead_primary_agree() {
    let cluster = Cluster::start_single();
    let ([limited, checked], client) = ([(); 2].map(|()| cluster.free_port()), cluster.addresses().client(0));
    let running = endpoints(&cluster);
    let [red, blue, _] = running.each_ref().map(|endpoint| endpoint.address());
    let agent = TcpListener::bind((red.ip(), 0)).expect("a free port");
    let _agent = listen::Tcp::start(agent.try_clone().expect("a descriptor"), |mut stream, _| {
        stream.write_all(b"primary\n")
    });
    let sections = format!(
        "listen limited\n bind ADDRESS:{limited}\n timeout connect 10m\n server a {red} maxconn 1\n server b {blue} maxconn 2\n\
         listen checked\n bind ADDRESS:{checked}\n timeout check 1h\n option tcp-check\n tcp-check expect string primary\n \
         server a {red} check port {} inter 500 fall 2\n server b {blue} backup",
        agent.local_addr().expect("it is bound").port()
    );
    let pair = Pair::start(&cluster, checked, &sections);
    pair.agree(checked, &"red".to_owned(), |listener| backend_for(listener, client));

    for address in pair.addresses {
        let listener = SocketAddr::from((address, limited));
        let open = || Session::open(listener, client).expect("a server has room");
        let first = wait::until("the port is open", || {
            Session::open(listener, client).map_err(|error| error.to_string())
        });
        let mut held = vec![first, open(), open()];
        held.sort_by_key(|session| session.label().to_owned());
        assert_eq!(Vec::from_iter(held.iter().map(Session::label)), ["blue", "blue", "red"]);
        // Whichever server a further client queues for, it takes the slot that becomes free.
        for freed in [0, 0, 2, 2] {
            std::thread::scope(|scope| {
                let queued = scope.spawn(open);
                if address == pair.addresses[1] {
                    cluster.wait_sample(&[0], "guideway_dataplane_sessions_waiting", &[], |waiting| {
                        waiting > 0.5
                    });
                }
                let label = held[freed].label().to_owned();
                held.remove(freed).end().expect("a clean close");
                held.insert(freed, queued.join().expect("it connects"));
                assert_eq!(held[freed].label(), label, "through {address}");
            });
        }
    }

    // A check that waited for `timeout check` would not end.
    let drop_all = [SockFilter::new(0x06, 0, 0, 0)];
    SockRef::from(&agent).attach_filter(&drop_all).expect("a filter");
    pair.agree(checked, &"blue".to_owned(), |listener| backend_for(listener, client));
}

#[test]
fn accept_limits_and_timeouts_agree() {
    let cluster = Cluster::start_single();
    let ([one, other, queue, fin], client) = ([(); 4].map(|()| cluster.free_port()), cluster.addresses().client(0));
    let [red, ..] = endpoints(&cluster);
    // Its backlog takes the connections, and never closes them.
    let silent = TcpListener::bind((red.address().ip(), 0)).expect("a free port");
    let (red, silent) = (red.address(), silent.local_addr().expect("it is bound"));
    let sections = format!(
        "global\n maxconn 3\n\
         listen one\n bind ADDRESS:{one}\n maxconn 2\n server a {red}\n\
         listen other\n bind ADDRESS:{other}\n server a {red}\n\
         listen queue\n bind ADDRESS:{queue}\n timeout connect 1h\n timeout queue 100\n server a {red} maxconn 1\n\
         listen fin\n bind ADDRESS:{fin}\n timeout tunnel 1h\n timeout server-fin 100\n server a {silent}"
    );
    let pair = Pair::start(&cluster, other, &sections);
    for port in [one, other, queue] {
        pair.agree(port, &"red".to_owned(), |listener| backend_for(listener, client));
    }
    pair.agree(queue, &"none".to_owned(), |listener| {
        let _held = Session::open(listener, client);
        backend_for(listener, client)
    });
    pair.agree(fin, &Some(0), |listener| {
        let mut stream = traffic::connect_from(listener, (client, 0).into()).ok()?;
        stream.shutdown(Shutdown::Write).ok()?;
        stream.read(&mut [0]).ok()
    });

    for address in pair.addresses {
        let open = |port| Session::open((address, port).into(), client).expect("there is room");
        // A client of `port` gets no greeting, and no reset, until the session ends.
        let waits_for = |port, session: Session| {
            let mut stream =
                traffic::connect_from((address, port).into(), (client, 0).into()).expect("the backlog has room");
            let timeout = stream.read_timeout().expect("a socket option");
            stream
                .set_read_timeout(Some(Duration::from_millis(200)))
                .expect("it is not zero");
            assert_eq!(
                stream.read(&mut [0]).map_err(|error| error.kind()),
                Err(ErrorKind::WouldBlock),
                "{address}:{port}"
            );
            session.end().expect("a clean close");
            stream.set_read_timeout(timeout).expect("a socket option");
            stream.read_exact(&mut [0]).expect("a greeting");
            stream
        };
        let (first, second) = (open(one), open(one));
        let _third = waits_for(one, first);
        let _fourth = open(other);
        waits_for(other, second);
    }
}

/// The server starts after it has refused Guideway twice.
#[test]
fn retries_of_a_lone_server_agree() {
    let cluster = Cluster::start_single();
    let ([ready, port], client) = ([(); 2].map(|()| cluster.free_port()), cluster.addresses().client(0));
    let [red, blue, _] = endpoints(&cluster);
    let (running, stopped) = (red.address(), blue.address());
    drop(blue);
    let sections = format!(
        "listen ready\n bind ADDRESS:{ready}\n server a {running}\n\
         listen late\n bind ADDRESS:{port}\n retries 30\n server b {stopped}"
    );
    let pair = Pair::start(&cluster, ready, &sections);
    pair.agree(ready, &"red".to_owned(), |listener| backend_for(listener, client));
    std::thread::scope(|scope| {
        let clients = pair
            .addresses
            .map(|address| scope.spawn(move || backend_for((address, port).into(), client)));
        let failures = "guideway_dataplane_connect_failures_total";
        cluster.wait_sample(&[0], failures, &[("cause", "refused")], |refusals| refusals > 1.5);
        let _server = Endpoint::start_at("blue", stopped);
        assert_eq!(clients.map(|client| client.join().expect("no panic")), ["blue"; 2]);
    });
}

/// Each word in turn gets a typo. Values of directives without effect, such as log levels, are not checked.
#[test]
fn what_haproxy_rejects_is_rejected() {
    const FILE: &str = "global\n daemon\n maxconn 100\n\
        resolvers dns\n nameserver one 192.0.2.53:53\n\
        defaults\n mode tcp\n option tcplog\n option redispatch\n retries 3\n timeout connect 5s\n timeout client 1m\n timeout server 1m\n\
        listen page\n mode http\n bind :9000\n stats enable\n\
        frontend db\n bind :5432 backlog 10\n default_backend db\n\
        backend db\n balance leastconn\n option httpchk\n server a 192.0.2.1:5432 check inter 1s weight 2\n server b 192.0.2.2:5432 backup\n\
        listen cache\n bind :6379\n server a 192.0.2.3:6379\n";
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path().join("haproxy.cfg");
    let accepts = |program: &str, arguments: [&str; 2], text: &str| {
        std::fs::write(&path, text).expect("a file");
        let output = program::command(program).args(arguments).arg(&path).output();
        output.expect("it runs").status.success()
    };
    let guideway = binary::guideway().to_string_lossy().into_owned();
    let both = |text: &str| {
        [
            accepts("haproxy", ["-c", "-f"], text),
            accepts(&guideway, ["import", "haproxy"], text),
        ]
    };
    assert_eq!(both(FILE), [true, true]);
    let starts = FILE.match_indices([' ', '\n']).map(|(at, _)| at + 1);
    let words = starts.filter(|at| FILE[*at..].starts_with(|c: char| c.is_ascii_lowercase()));
    let mut wrong = Vec::new();
    for at in words.filter(|at| !FILE[*at..].starts_with("enable")) {
        if both(&format!("{}x{}", &FILE[..at], &FILE[at..])) == [false, true] {
            wrong.push(FILE[at..].lines().next());
        }
    }
    assert_eq!(wrong, []);
}
