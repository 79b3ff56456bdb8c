//! Measures the time to list 200 000 sessions, and its effect on latency.
//!
//! Run `cargo run --release -p guideway-dataplane --example list_sessions`. To stay within the file descriptor limit, 4
//! 000 flows are listed fifty times.
#![expect(clippy::print_stdout, reason = "prints its measurements")]

#[path = "../tests/bed/bed.rs"]
mod bed;

use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use guideway_plan::session::SessionRow;

use bed::datagrams::{Server, UdpPort, ask, bed, client, client_on};
use bed::{DRIVERS, config};

const FLOWS: u16 = 4000;
const SESSIONS: usize = 200_000;
const PAGE: usize = 100;

fn main() {
    let server = Server::echo();
    let udp_port = UdpPort::reserve();
    let mut config = config(DRIVERS[0]);
    config.max_sessions = Some(usize::from(FLOWS));
    let bed = bed(config, &udp_port, &[server.share()], &Default::default());
    let clients: Vec<UdpSocket> = (0..FLOWS)
        .map(|number| client_on([127, 0, 1 + number.to_be_bytes()[0], 1].into()))
        .collect();
    for client in &clients {
        ask(client, udp_port.address(), b"1");
    }
    #[expect(clippy::disallowed_methods, reason = "the length of a measurement")]
    let quiet = latencies(&udp_port, || std::thread::park_timeout(Duration::from_millis(200)));
    let mut rows: Vec<SessionRow> = Vec::with_capacity(SESSIONS);
    let mut took = Duration::ZERO;
    let busy = latencies(&udp_port, || {
        let began = Instant::now();
        while rows.len() < SESSIONS {
            let silent = bed.plane.visit_sessions(|row| rows.push(row));
            assert_eq!(silent, 0, "every thread answers");
        }
        took = began.elapsed();
    });
    println!("{} rows listed in {took:?}", rows.len());
    for (number, row) in (0u32..).zip(&mut rows) {
        row.client = SocketAddr::from((std::net::Ipv4Addr::from_bits(0x0a00_0000 + number), 40_000));
        row.bytes[0] = u64::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
    }
    let began = Instant::now();
    let page = page(&rows);
    println!(
        "a page of {} of them, filtered and sorted, in {:?}",
        page.len(),
        began.elapsed()
    );
    println!("a row takes {} bytes", size_of::<SessionRow>());
    println!("echo through the data plane: {quiet:?} at rest, {busy:?} meanwhile (median, 99.9th percentile, longest)");
}

/// Filters by client address and sorts by bytes sent.
fn page(rows: &[SessionRow]) -> Vec<&SessionRow> {
    let wanted = |row: &&SessionRow| match row.client {
        SocketAddr::V4(client) => client.ip().octets()[3] < 128,
        SocketAddr::V6(_) => false,
    };
    let mut page: Vec<&SessionRow> = rows.iter().filter(wanted).collect();
    page.sort_by_key(|row| std::cmp::Reverse(row.bytes[0]));
    page.truncate(PAGE);
    page
}

/// Round trips of one client while something is done: the median, the 99.9th percentile and the longest.
fn latencies(udp_port: &UdpPort, work: impl FnOnce()) -> [Duration; 3] {
    let over = std::sync::atomic::AtomicBool::new(false);
    let to = udp_port.address();
    let mut trips = std::thread::scope(|scope| {
        let prober = scope.spawn(|| {
            let client = client();
            let mut trips = Vec::new();
            while !over.load(std::sync::atomic::Ordering::Acquire) || trips.is_empty() {
                let began = Instant::now();
                ask(&client, to, b"2");
                trips.push(began.elapsed());
            }
            trips
        });
        work();
        over.store(true, std::sync::atomic::Ordering::Release);
        prober.join().expect("the prober")
    });
    trips.sort();
    let last = trips.len() - 1;
    [last / 2, last * 999 / 1000, last].map(|place| trips[place])
}
