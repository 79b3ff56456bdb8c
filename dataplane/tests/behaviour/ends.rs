//! How sessions end: FIN and RST from either side, in every state, and the ends that the node makes.

use std::io::Write;
use std::net::Shutdown;
use std::num::NonZeroUsize;
use std::time::Duration;

use guideway_dataplane::Config;

use crate::bed::endpoint::{Blackhole, Endpoint};
use crate::bed::{
    DRIVERS, End, TestBed, config, dial, eventually, pattern, read_exactly, read_to_end, reset, reset_on_close,
};

#[test]
fn client_half_close_still_receives() {
    for driver in DRIVERS {
        let (endpoint, connections) = Endpoint::handing_over();
        let (bed, address) = TestBed::with_pool(config(driver), &[endpoint.share()]);
        let mut client = dial(address);
        client.write_all(b"question").expect("write");
        client.shutdown(Shutdown::Write).expect("shutdown");
        let mut server = connections.next();
        assert_eq!(read_to_end(&server), (b"question".to_vec(), End::Fin));
        server.write_all(b"answer").expect("write");
        drop(server);
        assert_eq!(read_to_end(&client), (b"answer".to_vec(), End::Fin));
        bed.wait_sessions(0);
    }
}

#[test]
fn backend_half_close_still_receives() {
    for driver in DRIVERS {
        let (endpoint, connections) = Endpoint::handing_over();
        let (bed, address) = TestBed::with_pool(config(driver), &[endpoint.share()]);
        let mut client = dial(address);
        let mut server = connections.next();
        server.write_all(b"greeting").expect("write");
        server.shutdown(Shutdown::Write).expect("shutdown");
        assert_eq!(read_to_end(&client), (b"greeting".to_vec(), End::Fin));
        let upload = pattern(1, 3 << 20);
        client.write_all(&upload).expect("write");
        drop(client);
        assert!(read_to_end(&server) == (upload, End::Fin));
        drop(server);
        bed.wait_sessions(0);
    }
}

#[test]
fn empty_session_closes_gracefully() {
    for driver in DRIVERS {
        let (endpoint, connections) = Endpoint::handing_over();
        let (bed, address) = TestBed::with_pool(config(driver), &[endpoint.share()]);
        let client = dial(address);
        let server = connections.next();
        drop(client);
        assert_eq!(read_to_end(&server), (Vec::new(), End::Fin));
        drop(server);
        bed.wait_sessions(0);
    }
}

#[test]
fn reset_propagates_in_both_directions() {
    for driver in DRIVERS {
        let (endpoint, connections) = Endpoint::handing_over();
        let (bed, address) = TestBed::with_pool(config(driver), &[endpoint.share()]);
        let mut client = dial(address);
        client.write_all(b"x").expect("write");
        let server = connections.next();
        read_exactly(&server, 1);
        reset(client);
        assert_eq!(read_to_end(&server), (Vec::new(), End::Reset));

        let client = dial(address);
        reset(connections.next());
        assert_eq!(read_to_end(&client), (Vec::new(), End::Reset));
        bed.wait_sessions(0);
    }
}

#[test]
fn bytes_before_a_reset_arrive_before_the_reset() {
    for driver in DRIVERS {
        let (endpoint, connections) = Endpoint::handing_over();
        let (bed, address) = TestBed::with_pool(config(driver), &[endpoint.share()]);
        for _ in 0..50 {
            let client = dial(address);
            let mut server = connections.next();
            server.write_all(b"last words").expect("write");
            reset(server);
            assert_eq!(read_to_end(&client), (b"last words".to_vec(), End::Reset));
        }
        bed.wait_sessions(0);
    }
}

#[test]
fn reset_after_a_half_close_is_passed_on() {
    for driver in DRIVERS {
        let (endpoint, connections) = Endpoint::handing_over();
        let (bed, address) = TestBed::with_pool(config(driver), &[endpoint.share()]);
        let client = dial(address);
        let server = connections.next();
        client.shutdown(Shutdown::Write).expect("shutdown");
        assert_eq!(read_to_end(&server), (Vec::new(), End::Fin));
        reset(client);
        eventually("the reset to reach the backend", || {
            (&server).write_all(b"?").is_err().then_some(()).ok_or("no reset")
        });

        let client = dial(address);
        let server = connections.next();
        server.shutdown(Shutdown::Write).expect("shutdown");
        assert_eq!(read_to_end(&client), (Vec::new(), End::Fin));
        reset(server);
        eventually("the reset to reach the client", || {
            (&client).write_all(b"?").is_err().then_some(()).ok_or("no reset")
        });
        bed.wait_sessions(0);
    }
}

#[test]
fn reset_closes_backpressured_session() {
    for driver in DRIVERS {
        for pipes in [0, 8] {
            let (endpoint, connections) = Endpoint::handing_over();
            let (bed, address) = TestBed::with_pool(
                Config {
                    max_pipes: pipes,
                    ..config(driver)
                },
                &[endpoint.share()],
            );
            // The client floods a backend that reads nothing, until nothing more fits; then it resets.
            let client = dial(address);
            let server = connections.next();
            fill(&client);
            reset(client);
            bed.wait_sessions(0);
            let (_, end) = read_to_end(&server);
            assert_eq!(end, End::Reset);

            let client = dial(address);
            let server = connections.next();
            fill(&server);
            reset(server);
            bed.wait_sessions(0);
            let (_, end) = read_to_end(&client);
            assert_eq!(end, End::Reset);
        }
    }
}

/// Writes until all buffers on the path are full.
fn fill(mut stream: &std::net::TcpStream) {
    stream
        .set_write_timeout(Some(Duration::from_millis(200)))
        .expect("timeout");
    let chunk = pattern(2, 1 << 20);
    while stream.write(&chunk).is_ok() {}
}

#[test]
fn client_reset_aborts_connect() {
    for driver in DRIVERS {
        let blackhole = Blackhole::open();
        let (bed, address) = TestBed::with_pool(config(driver), &[blackhole.share()]);
        let client = dial(address);
        bed.wait_sessions(1);
        reset(client);
        bed.wait_sessions(0);
    }
}

#[test]
fn idle_timeout_spares_active_sessions() {
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let idle_timeout = Duration::from_millis(400);
        let config = Config {
            idle_timeout,
            ..config(driver)
        };
        let (bed, address) = TestBed::with_pool(config, &[endpoint.share()]);
        let started = std::time::Instant::now();
        let mut busy = dial(address);
        let idle = dial(address);
        bed.wait_sessions(2);
        idle.set_read_timeout(Some(Duration::from_millis(20))).expect("timeout");
        let mut probe = [0];
        loop {
            busy.write_all(b"x").expect("busy session lives");
            read_exactly(&busy, 1);
            match (&idle).peek_once(&mut probe) {
                Some(End::Reset) => break,
                Some(End::Fin) => panic!("an idle close must not look like an orderly end"),
                None => assert!(started.elapsed() < crate::bed::TIMEOUT / 2, "the idle session lives on"),
            }
        }
        assert!(started.elapsed() >= Duration::from_millis(300));
        busy.write_all(b"y").expect("busy session lives");
        assert_eq!(read_exactly(&busy, 1), b"y");
        bed.wait_sessions(1);
    }
}

/// Polls briefly for EOF or a reset.
trait PeekOnce {
    fn peek_once(self, probe: &mut [u8]) -> Option<End>;
}

impl PeekOnce for &&std::net::TcpStream {
    fn peek_once(self, probe: &mut [u8]) -> Option<End> {
        match self.peek(probe) {
            Ok(0) => Some(End::Fin),
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => Some(End::Reset),
            Ok(_) | Err(_) => None,
        }
    }
}

#[test]
fn shutdown_resets_sessions_at_deadline() {
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let (bed, address) = TestBed::with_pool(config(driver), &[endpoint.share()]);
        let mut leaves = dial(address);
        let stays = dial(address);
        bed.wait_sessions(2);
        let plane = bed.plane;
        let (report, ()) = std::thread::scope(|scope| {
            let shutdown = scope.spawn(|| plane.shutdown(Duration::from_secs(2)));
            eventually("the listener to be closed", || {
                match std::net::TcpStream::connect(address) {
                    Err(_) => Ok(()),
                    Ok(stream) => {
                        reset_on_close(&stream);
                        Err("still accepts")
                    }
                }
            });
            leaves.write_all(b"works on").expect("write");
            assert_eq!(read_exactly(&leaves, 8), b"works on");
            drop(leaves);
            (shutdown.join().expect("report"), ())
        });
        assert_eq!(report.closed, 1);
        assert!(report.ended >= 1);
        assert_eq!(read_to_end(&stays), (Vec::new(), End::Reset));
    }
}

#[test]
fn node_aborts_a_session_in_every_state() {
    for driver in DRIVERS {
        let blackhole = Blackhole::open();
        let (bed, address) = TestBed::with_pool(config(driver), &[blackhole.share()]);
        let dialing = dial(address);
        bed.wait_sessions(1);
        assert_eq!(bed.plane.shutdown(Duration::ZERO).closed, 1);
        assert_eq!(read_to_end(&dialing), (Vec::new(), End::Reset));

        // Covers pending bytes both in buffers and in pipes.
        for max_pipes in [0, 8] {
            let (endpoint, connections) = Endpoint::handing_over();
            let (bed, address) = TestBed::with_pool(
                Config {
                    max_pipes,
                    ..config(driver)
                },
                &[endpoint.share()],
            );
            let [silent, full_up, full_down, ended_up, ended_down] =
                [(); 5].map(|()| (dial(address), connections.next()));
            fill(&full_up.0);
            fill(&full_down.1);
            for (from, to) in [(&ended_up.0, &ended_up.1), (&ended_down.1, &ended_down.0)] {
                from.shutdown(Shutdown::Write).expect("shutdown");
                assert_eq!(read_to_end(to), (Vec::new(), End::Fin));
            }
            assert_eq!(bed.plane.shutdown(Duration::ZERO).closed, 5);
            let open = [&silent, &full_up, &full_down].map(|(client, server)| [client, server]);
            for side in open.into_iter().flatten().chain([&ended_up.0, &ended_down.1]) {
                assert_eq!(read_to_end(side).1, End::Reset);
            }
        }
    }
}

/// Cancelling two receives per session in one round overflows the completion queue.
#[test]
fn shutdown_aborts_thousands_of_sessions() {
    const SESSIONS: usize = 2200;
    for driver in DRIVERS {
        let (endpoint, connections) = Endpoint::handing_over();
        let settings = Config {
            threads: NonZeroUsize::MIN,
            max_sessions: Some(SESSIONS),
            ..config(driver)
        };
        let (bed, address) = TestBed::with_pool(settings, &[endpoint.share()]);
        let sessions: Vec<_> = (0..SESSIONS).map(|_| [dial(address), connections.next()]).collect();
        for [client, server] in &sessions {
            (&*client).write_all(b"!").expect("write");
            assert_eq!(read_exactly(server, 1), b"!");
        }
        assert_eq!(bed.plane.shutdown(Duration::ZERO).closed, SESSIONS as u64);
        for side in sessions.iter().flatten() {
            assert_eq!(read_to_end(side), (Vec::new(), End::Reset));
        }
    }
}

/// A worker reserves a session before each accept, also for the last one, which finds the queue empty. With many
/// workers, one of them is often in that call when the deadline passes.
#[test]
fn shutdown_counts_no_session_for_an_empty_accept_queue() {
    let endpoint = Endpoint::echo();
    for driver in DRIVERS {
        for _ in 0..25 {
            let settings = Config {
                threads: NonZeroUsize::new(8).expect("not zero"),
                ..config(driver)
            };
            let (bed, _) = TestBed::with_pool(settings, &[endpoint.share()]);
            let report = bed.plane.shutdown(Duration::ZERO);
            assert_eq!((report.ended, report.closed), (0, 0));
        }
    }
}

#[test]
fn shutdown_returns_after_last_session() {
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let (bed, address) = TestBed::with_pool(config(driver), &[endpoint.share()]);
        let client = dial(address);
        bed.wait_sessions(1);
        let started = std::time::Instant::now();
        let plane = bed.plane;
        let report = std::thread::scope(|scope| {
            let shutdown = scope.spawn(|| plane.shutdown(crate::bed::TIMEOUT));
            drop(client);
            shutdown.join().expect("report")
        });
        assert_eq!(report.closed, 0);
        assert!(started.elapsed() < crate::bed::TIMEOUT);
    }
}
