//! Times outages with UDP datagrams, and prints rows of results.

use std::io::Write;
use std::net::{IpAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::Lab;
use super::service::{PORT, client_address};
use crate::wait::{self, StopOnDrop};

const RESOLUTION: Duration = Duration::from_millis(1);

/// A new flow to each address.
fn sockets(lab: &Lab, addresses: &[IpAddr]) -> Vec<UdpSocket> {
    let open = |address: &IpAddr| {
        let socket = UdpSocket::bind((client_address(lab, *address), 0)).expect("a free port");
        socket.connect((*address, PORT)).expect("a route");
        socket.set_nonblocking(true).expect("a socket option");
        socket
    };
    addresses.iter().map(open).collect()
}

fn is_answered(socket: &UdpSocket) -> bool {
    let mut answered = false;
    while socket.recv(&mut [0; 8]).is_ok() {
        answered = true;
    }
    answered
}

/// The time from the start of `fault` until each address has answered a datagram that was sent after its end.
pub(super) fn outage(lab: &mut Lab, addresses: &[IpAddr], fault: impl FnOnce(&mut Lab)) -> Duration {
    let wait_for_all = |mut sockets: Vec<UdpSocket>| {
        let began = Instant::now();
        // At most 10 000 datagrams a second, so that the clients leave the cores to the nodes.
        let pause = RESOLUTION.max(RESOLUTION / 10 * u32::try_from(sockets.len()).expect("few"));
        while !sockets.is_empty() {
            assert!(
                began.elapsed() < wait::DEADLINE,
                "{} addresses do not answer",
                sockets.len()
            );
            sockets.iter().for_each(|socket| drop(socket.send(&[0])));
            #[expect(clippy::disallowed_methods, reason = "paces a poll")]
            std::thread::park_timeout(pause);
            sockets.retain(|socket| !is_answered(socket));
        }
    };
    // The client has the old owner in its neighbour cache.
    wait_for_all(sockets(lab, addresses));
    let fresh = sockets(lab, addresses);
    let began = Instant::now();
    fault(lab);
    wait_for_all(fresh);
    began.elapsed()
}

/// The longest time without an answer on one flow while `action` runs.
pub(super) fn longest_gap(lab: &Lab, address: IpAddr, action: impl FnOnce()) -> Duration {
    let (socket, done) = (sockets(lab, &[address]).remove(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let client = scope.spawn(|| {
            let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
            while !done.load(Ordering::Relaxed) {
                socket.send(&[0]).ok();
                #[expect(clippy::disallowed_methods, reason = "the resolution of a measurement")]
                std::thread::park_timeout(RESOLUTION);
                longest = longest.max(last.elapsed());
                if is_answered(&socket) {
                    last = Instant::now();
                }
            }
            longest
        });
        let stop = StopOnDrop(&done);
        action();
        drop(stop);
        client.join().expect("the client does not panic")
    })
}

/// Waits for a different part of a second in each run, so that faults meet every phase of heartbeats and leases.
pub(super) fn shift_phase(run: u32) {
    #[expect(clippy::disallowed_methods, reason = "part of a measurement")]
    std::thread::park_timeout(Duration::from_millis(u64::from(run) * 337 % 1000));
}

pub(super) fn print(event: &str, mut times: Vec<Duration>) {
    times.sort();
    let (median, worst) = (times[times.len() / 2].as_millis(), times[times.len() - 1].as_millis());
    writeln!(std::io::stdout(), "| {event} | {median} | {worst} |").ok();
}
