//! No byte is lost, repeated or reordered, whatever a handover meets.

use std::io::{self, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use guideway_chaos_tests::lab::route::Route;
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::{self, Connection};
use guideway_chaos_tests::workload::servers::{BULK, block};

use super::{TIMEOUT, nat_routes};

const FAILURES: &str = "guideway_dataplane_kernel_handover_failures_total";

/// A connection that sends as fast as it can, and verifies the echo.
struct Stream {
    client: std::net::SocketAddr,
    received: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
    threads: [JoinHandle<io::Result<usize>>; 2],
}

impl Stream {
    /// It reads nothing before `is_reading` returns true.
    fn start(connection: Connection, is_reading: impl Fn() -> bool + Send + 'static) -> Stream {
        let Connection { mut stream, client, .. } = connection;
        stream.set_read_timeout(Some(TIMEOUT)).expect("it is not zero");
        stream.set_write_timeout(None).expect("a socket");
        let (received, stop) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicBool::new(false)));
        let (mut sender, is_stopped, count) = (
            stream.try_clone().expect("a descriptor"),
            stop.clone(),
            received.clone(),
        );
        let send = move || {
            let mut sent = 0;
            while !is_stopped.load(Ordering::Relaxed) {
                sender.write_all(block(sent, BULK.bytes))?;
                sent += 1;
            }
            sender.shutdown(Shutdown::Write).map(|()| sent)
        };
        let receive = move || {
            wait::until("the signal to read", || {
                is_reading().then_some(()).ok_or_else(String::new)
            });
            while stream.peek(&mut [0])? > 0 {
                clients::receive(&mut stream, count.load(Ordering::Relaxed), BULK.bytes)?;
                count.fetch_add(1, Ordering::Relaxed);
            }
            Ok(count.load(Ordering::Relaxed))
        };
        Stream {
            client,
            received,
            stop,
            threads: [std::thread::spawn(send), std::thread::spawn(receive)],
        }
    }

    /// Waits for more than any buffer holds, and checks that every block has come back.
    #[track_caller]
    fn finish(self, what: &str) {
        let goal = self.received.load(Ordering::Relaxed) + 400;
        wait::until(&format!("the stream goes on: {what}"), || {
            let received = self.received.load(Ordering::Relaxed);
            let is_done = received >= goal || self.threads.iter().any(JoinHandle::is_finished);
            is_done
                .then_some(())
                .ok_or_else(|| format!("{received} of {goal} blocks"))
        });
        self.stop.store(true, Ordering::Relaxed);
        let [sent, received] = self
            .threads
            .map(|thread| thread.join().expect("no panic").map_err(|error| error.to_string()));
        assert!(
            sent == received && received.as_ref().is_ok_and(|blocks| *blocks >= goal),
            "{what}: {sent:?}, {received:?}"
        );
    }
}

fn hand_over_a_stream(site: &Site, route: &Route, family: usize, what: &str) {
    let stream = Stream::start(route.connect(family), || true);
    route.handed_over(site, stream.client);
    stream.finish(what);
}

/// Starts a stream that cannot be handed over, because it reads nothing until the returned flag is set.
fn start_stalled(site: &Site, route: &Route) -> (Stream, Arc<AtomicBool>) {
    // On a slow machine the handover may come before the client has filled its window.
    wait::until("a stream with a zero window", || {
        let is_reading = Arc::new(AtomicBool::new(false));
        let signal = is_reading.clone();
        let stream = Stream::start(route.connect(IPV4), move || signal.load(Ordering::Relaxed));
        let has_failed = wait::until("the handover or its failure", || {
            let session = route.session(site, route.reported(stream.client));
            let has_failed = session["status"]["survival"]["reason"] == "HandoverFailed";
            (has_failed || session["spec"]["forwarding"] == "NAT")
                .then_some(has_failed)
                .ok_or_else(|| session.to_string())
        });
        if has_failed {
            return Ok((stream, is_reading));
        }
        is_reading.store(true, Ordering::Relaxed);
        stream.finish("after an early handover");
        Err("it was handed over".to_owned())
    })
}

pub(crate) fn streams_meet_loss_a_zero_window_a_half_close_a_reset_and_an_upgrade(site: &mut Site) {
    let routes = nat_routes(site, 1);
    let [by_name, by_header] = &routes;
    hand_over_a_stream(site, by_name, IPV4, "without a pause");

    let (stalled, is_reading) = start_stalled(site, by_header);
    site.wait_sample(&[1], FAILURES, &[("reason", "not_drained")], 1.0);
    // The next process has to find out that the connection still waits, and to ask both sides for their timestamps.
    site.lab.upgrade(1);
    is_reading.store(true, Ordering::Relaxed);
    by_header.handed_over(site, stalled.client);
    stalled.finish("after a zero window");

    half_close(site, by_name);
    reset_during_a_pause(site, by_name);
    resets_at_the_moment_of_a_handover(site, by_name);

    for number in [OUTSIDE].into_iter().chain(ENDPOINTS) {
        let rules = routes.iter().flat_map(|route| {
            ["sport", "dport"].map(|port| {
                format!(
                    "add rule inet loss input tcp {port} {} numgen random mod 50 0 drop;",
                    route.port
                )
            })
        });
        let chain = "add table inet loss; add chain inet loss input { type filter hook input priority 0; };";
        site.lab
            .must(number, &format!("nft '{chain} {}'", rules.collect::<String>()));
    }
    site.disable_offload([OUTSIDE].into_iter().chain(NODES).chain(ENDPOINTS));
    for (route, family) in routes.iter().zip(FAMILIES) {
        hand_over_a_stream(site, route, family, "with 2 % loss");
    }
}

/// Connects through a new route like `route`, and returns it with the client's and the server's socket.
fn connect_to_own_server(site: &Site, route: &Route, is_half_closed: bool) -> (Route, TcpStream, TcpStream) {
    let mut late = Route::with_preamble(site, route.preamble);
    late.inherits_mode = false;
    late.set_weights(site, &[(ENDPOINTS[0], 1)]);
    let listener = site.lab.inside(ENDPOINTS[0], || {
        std::net::TcpListener::bind(("::", late.port)).expect("a free port")
    });
    late.apply(site);
    site.lab.api(1).wait_condition(&late.gateway(), "Programmed", "True");
    let from = (site.host(OUTSIDE)[IPV4], 0).into();
    let mut client =
        guideway_chaos_tests::workload::traffic::connect_from(late.target(IPV4), from).expect("a connection");
    let address = client.local_addr().expect("an address");
    client.write_all(&late.preamble.encode(address)).expect("room");
    if is_half_closed {
        client.shutdown(Shutdown::Write).expect("a FIN");
    }
    let (server, _) = listener.accept().expect("the node connects");
    (late, client, server)
}

/// The server reads nothing, so the node pauses the client and cannot finish. The client's reset must still arrive.
fn reset_during_a_pause(site: &Site, route: &Route) {
    // A pause lasts half a second, and comes again. On a slow machine the handover may come before the client's data.
    let (late, client, mut server) = wait::until("a connection is paused", || {
        let (late, mut client, server) = connect_to_own_server(site, route, false);
        client.set_nonblocking(true).expect("a socket");
        let address = client.local_addr().expect("an address");
        let list = format!("ss -Htnm 'sport = :{} and dport = :{}'", late.port, address.port());
        let is_paused = wait::until("a pause or the handover", || {
            while client.write(block(0, BULK.bytes)).is_ok() {}
            let socket = site.lab.must(1, &list);
            // The socket filter of a pause shows as option memory.
            match socket.contains(",o0,") {
                true => Err(socket),
                false => Ok(socket.contains("skmem")),
            }
        });
        is_paused.then_some((late, client, server)).ok_or_else(String::new)
    });
    let address = client.local_addr().expect("an address");
    (socket2::SockRef::from(&client).set_linger(Some(Duration::ZERO))).expect("a socket");
    drop(client);
    late.logged(site, address, "client_rst");
    server.set_read_timeout(Some(TIMEOUT)).expect("it is not zero");
    let end = io::copy(&mut server, &mut io::sink()).map_err(|error| error.kind());
    assert_eq!(end, Err(io::ErrorKind::ConnectionReset));
}

/// The client has sent its FIN before the handover, and the server answers after it.
fn half_close(site: &Site, route: &Route) {
    let (late, mut client, mut server) = connect_to_own_server(site, route, true);
    let address = client.local_addr().expect("an address");
    late.handed_over(site, address);
    late.preamble.skip(&mut server).expect("the ClientHello");
    assert_eq!(server.peek(&mut [0]).ok(), Some(0), "the client's FIN");
    server.write_all(block(0, BULK.bytes)).expect("room");
    drop(server);
    clients::receive(&mut client, 0, BULK.bytes).expect("the answer");
    assert_eq!(client.peek(&mut [0]).ok(), Some(0), "the server's FIN");
    late.logged(site, address, "client_fin");
}

pub(crate) fn peers_may_differ_in_their_options(site: &mut Site) {
    let [route, _] = &nat_routes(site, 1);
    // Checksums are verified only without offload.
    site.disable_offload([OUTSIDE].into_iter().chain(NODES).chain(ENDPOINTS));
    let sysctl = |name: &str, value| format!("echo {value} >/proc/sys/net/ipv4/tcp_{name}");
    let mtu = |bytes| format!("ip link set eth0 mtu {bytes}; ip link set eth1 mtu {bytes}");
    let (client, endpoints, both) = (
        &[OUTSIDE][..],
        &ENDPOINTS[..2],
        &[OUTSIDE, ENDPOINTS[0], ENDPOINTS[1]][..],
    );
    let switch = |name, on, off| [sysctl(name, on), sysctl(name, off)];
    let neither = |value| format!("{}; {}", sysctl("timestamps", value), sysctl("sack", value));
    let cases = [
        (client, switch("window_scaling", 0, 1), None),
        (endpoints, switch("window_scaling", 0, 1), None),
        (client, switch("ecn", 1, 2), None),
        (client, [mtu(1300), mtu(1500)], None),
        (both, switch("timestamps", 0, 1), None),
        (both, switch("sack", 0, 1), None),
        (endpoints, [mtu(1300), mtu(1500)], Some("mss_differs")),
        (client, switch("timestamps", 0, 1), None),
        (client, switch("sack", 0, 1), None),
        (client, [neither(0), neither(1)], None),
        (endpoints, switch("sack", 0, 1), Some("options_differ")),
    ];
    for ((boxes, [change, undo], failure), family) in cases.into_iter().zip(FAMILIES.into_iter().cycle()) {
        let what = format!("{change} in {boxes:?}");
        boxes.iter().for_each(|number| drop(site.lab.must(*number, &change)));
        match failure {
            None => hand_over_a_stream(site, route, family, &what),
            Some(reason) => {
                let before = site.sample(&[1], FAILURES, &[("reason", reason)]);
                let stream = Stream::start(route.connect(family), || true);
                site.wait_sample(&[1], FAILURES, &[("reason", reason)], before + 1.0);
                stream.finish(&what);
            }
        }
        boxes.iter().for_each(|number| drop(site.lab.must(*number, &undo)));
    }
}

/// Connections are handed over 150 to 170 ms after they began. A few of these clients send their reset just then.
fn resets_at_the_moment_of_a_handover(site: &Site, route: &Route) {
    let (opened, waiting) = std::sync::mpsc::sync_channel::<(Instant, Connection)>(100);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for (due, connection) in waiting {
                #[expect(clippy::disallowed_methods, reason = "the promise is about connections of this age")]
                std::thread::park_timeout(due.saturating_duration_since(Instant::now()));
                drop(connection);
            }
        });
        for _ in 0..1500 {
            let connection = route.connect(IPV4);
            opened
                .send((Instant::now() + Duration::from_millis(160), connection))
                .expect("a receiver");
        }
        drop(opened);
    });
    for number in ENDPOINTS {
        let list = format!("ss -Htn state established sport = :{}", route.port);
        wait::until_equal("the endpoint's connections", &String::new(), || {
            site.lab.must(number, &list)
        });
    }
}
