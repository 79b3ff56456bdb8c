//! Promotion to io_uring and demotion to epoll.

#[path = "bed/bed.rs"]
mod bed;

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::num::NonZeroUsize;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bed::endpoint::Endpoint;
use bed::recorder::recorded;
use bed::{End, TestBed, config, dial, eventually, pattern, read_exactly, read_to_end, reset};
use guideway_dataplane::{Config, Driver};

/// The gauge is the process's: one test at a time.
static ALONE: Mutex<()> = Mutex::new(());

fn alone() -> MutexGuard<'static, ()> {
    recorded();
    ALONE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn value(metric: &str) -> f64 {
    recorded().values(metric).values().sum()
}

fn ring_sessions() -> f64 {
    value("ring_sessions")
}

/// One worker with the default promotion threshold.
fn default_ring_config() -> Config {
    Config {
        ring_after: Config::default().ring_after,
        threads: NonZeroUsize::MIN,
        ..config(Driver::IoUring)
    }
}

fn wait_ring_sessions(count: f64) {
    eventually(&format!("{count} sessions in the ring"), || match ring_sessions() {
        found if (found - count).abs() < 0.5 => Ok(()),
        found => Err(format!("{found} are")),
    });
}

fn ping(client: &TcpStream, server: &TcpStream) {
    for (mut from, to) in [(client, server), (server, client)] {
        from.write_all(b"message").expect("write");
        assert_eq!(read_exactly(to, 7), b"message");
    }
}

#[test]
fn half_close_reset_and_backpressure_demote() {
    let _alone = alone();
    let (endpoint, connections) = Endpoint::handing_over();
    let (bed, address) = TestBed::with_pool(config(Driver::IoUring), &[endpoint.share()]);

    // A lasting half-close.
    let client = dial(address);
    let server = connections.next();
    ping(&client, &server);
    wait_ring_sessions(1.0);
    client.shutdown(Shutdown::Write).expect("shutdown");
    assert_eq!(read_to_end(&server), (Vec::new(), End::Fin));
    wait_ring_sessions(0.0);
    (&server).write_all(b"last").expect("write");
    drop(server);
    assert_eq!(read_to_end(&client), (b"last".to_vec(), End::Fin));

    // It is reset.
    let client = dial(address);
    let server = connections.next();
    ping(&client, &server);
    wait_ring_sessions(1.0);
    reset(server);
    assert_eq!(read_to_end(&client), (Vec::new(), End::Reset));
    wait_ring_sessions(0.0);

    // Its receiver does not read; then it does.
    let mut client = dial(address);
    let server = connections.next();
    ping(&client, &server);
    wait_ring_sessions(1.0);
    let bytes = pattern(1, 32 << 20);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            client.write_all(&bytes).expect("write");
            client.shutdown(Shutdown::Write).expect("shutdown");
        });
        wait_ring_sessions(0.0);
        assert!(read_to_end(&server) == (pattern(1, 32 << 20), End::Fin));
    });
    drop((client, server));
    bed.wait_sessions(0);
}

#[test]
fn only_busy_workers_promote_sessions() {
    let _alone = alone();
    let (endpoint, connections) = Endpoint::handing_over();
    let (bed, address) = TestBed::with_pool(default_ring_config(), &[endpoint.share()]);
    let pair = || (dial(address), connections.next());
    let first = pair();
    for _ in 0..200 {
        ping(&first.0, &first.1);
    }
    wait_ring_sessions(0.0);
    let mut crowd: Vec<_> = (0..64).map(|_| pair()).collect();
    crowd.push(first);
    eventually("busy sessions to be promoted", || {
        for (mut client, _) in crowd.iter().map(|(client, server)| (client, server)) {
            client.write_all(b"message").expect("write");
        }
        for (_, server) in &crowd {
            assert_eq!(read_exactly(server, 7), b"message");
        }
        match ring_sessions() {
            0.0 => Err("none is"),
            _ => Ok(()),
        }
    });
    drop(crowd);
    bed.wait_sessions(0);
    wait_ring_sessions(0.0);
}

#[test]
fn ring_accepts_and_connects_during_bursts() {
    let _alone = alone();
    let endpoint = Endpoint::echo();
    let (bed, address) = TestBed::with_pool(default_ring_config(), &[endpoint.share()]);
    // Sends too few messages for a later promotion. Returns the number of sessions in the ring.
    let visit = |count: u8| {
        let clients: Vec<TcpStream> = (0..count).map(|_| dial(address)).collect();
        for (number, mut client) in (0..count).zip(&clients) {
            client.write_all(&[number]).expect("write");
            assert_eq!(read_exactly(client, 1), [number]);
        }
        let carried = ring_sessions();
        for client in &clients {
            client.shutdown(Shutdown::Write).expect("shutdown");
            assert_eq!(read_to_end(client), (Vec::new(), End::Fin));
        }
        carried
    };
    eventually("a burst to start in the ring", || {
        (visit(100) > 0.0).then_some(()).ok_or("none has")
    });
    eventually("calm", || {
        (value("ring_listeners") < 0.5).then_some(()).ok_or("the ring accepts")
    });
    wait_ring_sessions(0.0);
    assert!((0..20).all(|_| visit(1) < 0.5));
    bed.wait_sessions(0);
}

#[test]
fn demotions_make_new_sessions_bypass_ring() {
    let _alone = alone();
    let endpoint = Endpoint::echo();
    let (bed, address) = TestBed::with_pool(default_ring_config(), &[endpoint.share()]);
    let before = value("ring_clients_passed_over_total");
    eventually("a client to bypass the ring", || {
        let clients: Vec<TcpStream> = (0..100).map(|_| dial(address)).collect();
        for mut client in clients {
            client.write_all(b"!").expect("write");
            assert_eq!(read_exactly(&client, 1), b"!");
            reset(client);
        }
        (value("ring_clients_passed_over_total") > before)
            .then_some(())
            .ok_or("none was")
    });
    bed.wait_sessions(0);
}

/// More sessions than the ring has room for operations or buffers, each with several messages in progress.
#[test]
fn many_sessions_at_once_keep_their_bytes_in_order() {
    const SESSIONS: usize = 900;
    let _alone = alone();
    let endpoint = Endpoint::echo();
    let settings = Config {
        threads: NonZeroUsize::MIN,
        ..config(Driver::IoUring)
    };
    let (bed, address) = TestBed::with_pool(settings, &[endpoint.share()]);
    let clients: Vec<TcpStream> = (0..SESSIONS).map(|_| dial(address)).collect();
    for (number, client) in clients.iter().enumerate() {
        let mut client = client;
        for piece in pattern(number as u64, 3000).chunks(300) {
            client.write_all(piece).expect("write");
        }
    }
    for (number, client) in clients.iter().enumerate() {
        assert!(
            read_exactly(client, 3000) == pattern(number as u64, 3000),
            "session {number}"
        );
    }
    drop(clients);
    bed.wait_sessions(0);
    wait_ring_sessions(0.0);
}

/// Shutdown also closes sessions that are in the ring.
#[test]
fn shutdown_resets_ring_sessions() {
    let _alone = alone();
    let (endpoint, connections) = Endpoint::handing_over();
    let (bed, address) = TestBed::with_pool(config(Driver::IoUring), &[endpoint.share()]);
    let sessions: Vec<_> = (0..20).map(|_| (dial(address), connections.next())).collect();
    for (client, server) in &sessions {
        ping(client, server);
    }
    wait_ring_sessions(20.0);
    bed.plane.shutdown(std::time::Duration::ZERO);
    for (client, server) in &sessions {
        assert_eq!(read_to_end(client), (Vec::new(), End::Reset));
        assert_eq!(read_to_end(server), (Vec::new(), End::Reset));
    }
    wait_ring_sessions(0.0);
}
