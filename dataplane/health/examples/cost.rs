//! Measures the CPU time of the probing thread at a given probe rate, against servers on loopback. The kernel charges
//! loopback packets to the sender, so the result includes much of the servers' work.
//!
//! ```text
//! cargo run --release -p guideway-health --example cost -- [PROBES_A_SECOND] [SECONDS] [connect|ask]
//! ```
#![expect(clippy::print_stdout, reason = "it prints what it has measured")]

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use guideway_health::{Config, Prober};
use guideway_plan::health::{Check, CheckTarget, Exchange, Probe};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

/// The default health check interval.
const INTERVAL_MS: u64 = 500;

/// Time for every endpoint to get a status and for probes to spread over the interval.
const WARM_UP: Duration = Duration::from_secs(3);

fn main() {
    let mut arguments = std::env::args().skip(1);
    let mut number = |default| arguments.next().map_or(default, |text| text.parse().expect("a number"));
    let (rate, seconds): (u64, u64) = (number(5000), number(20));
    let send_expect = arguments.next().as_deref() == Some("ask");
    let metrics = PrometheusBuilder::new().install_recorder().expect("a recorder");
    let port = serve(send_expect);
    let probe = Probe::Tcp(if send_expect { vec![ping()] } else { Vec::new() });
    let check = Arc::new(Check {
        interval_ms: INTERVAL_MS,
        timeout_ms: INTERVAL_MS,
        unhealthy_threshold: 3,
        healthy_threshold: 2,
        address: None,
        port: None,
        proxy: None,
        options: Default::default(),
        probe,
    });
    // Jitter makes an interval longer by a twentieth on average.
    let endpoints = rate * INTERVAL_MS / 1000 * 21 / 20;
    let watched: Vec<CheckTarget> = (0..endpoints).map(|index| watched(index, port, &check)).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let prober = Prober::new(Config::default());
        prober.set_targets(&watched);
        let now = || (cpu_ns(), passed(&metrics));
        let measure = async {
            tokio::time::sleep(WARM_UP).await;
            let before = now();
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            let after = now();
            (after.0 - before.0, after.1 - before.1)
        };
        let (cpu, sent) = tokio::select! {
            () = prober.run() => return,
            measured = measure => measured,
        };
        let down = prober.down().len();
        println!(
            "{endpoints} endpoints, {} probes a second, {down} down: {:.3} CPU seconds a second, {:.1} us a probe",
            sent / seconds,
            cpu as f64 / 1e9 / seconds as f64,
            cpu as f64 / 1e3 / sent.max(1) as f64,
        );
    });
}

/// Gives each endpoint its own address, as in production.
fn watched(index: u64, port: u16, check: &Arc<Check>) -> CheckTarget {
    let [.., high, low] = index.to_be_bytes();
    CheckTarget {
        endpoint: SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 1, high, low)), port),
        check: Arc::clone(check),
    }
}

fn ping() -> Exchange {
    Exchange {
        send: b"PING\r\n".to_vec(),
        expect: vec![b"+PONG".to_vec()],
    }
}

/// Starts a server for every loopback address, which optionally replies to pings.
fn serve(send_expect: bool) -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).expect("a port");
    let port = listener.local_addr().expect("its address").port();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            if let Ok(mut stream) = stream
                && send_expect
                && stream.read(&mut [0; 16]).is_ok()
            {
                stream.write_all(b"+PONG\r\n").ok();
            }
        }
    });
    port
}

/// Probes that have passed so far.
fn passed(metrics: &PrometheusHandle) -> u64 {
    let page = metrics.render();
    let count = page.lines().find_map(|line| line.split_once("result=\"passed\"} "));
    count.expect("some have passed").1.parse().expect("a number")
}

/// Time that the calling thread has run, in nanoseconds (proc(5), `schedstat`).
fn cpu_ns() -> u64 {
    let line = std::fs::read_to_string("/proc/thread-self/schedstat").expect("a kernel with schedstat");
    let time = line.split_whitespace().next().expect("three numbers");
    time.parse().expect("a number")
}
