//! A flood of sources must not disturb normal clients or evict a throttled one.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use guideway_plan::plan::{GuardSettings, Rate};

use super::clients::{EchoOutcome, dial_from, listener, source, try_echo};
use crate::bed::endpoint::Endpoint;
use crate::bed::recorder::recorded;
use crate::bed::{DRIVERS, Port, TestBed, config, eventually, plans};

/// Sources of the flood; `GUIDEWAY_SOAK` asks for more.
const SOURCES: u32 = 10_000;
const SOURCES_SOAKED: u32 = 50_000;
/// The capacity for idle clients, far below the number of sources.
const REMEMBERED: usize = 2_000;
/// Connections of the flood that are open at a time.
const HELD: usize = 200;

#[test]
fn source_flood_evicts_only_itself() {
    recorded();
    let sources = match std::env::var_os("GUIDEWAY_SOAK") {
        Some(_) => SOURCES_SOAKED,
        None => SOURCES,
    };
    let guard = GuardSettings {
        // Above the burst, so that slow closes do not hit this limit.
        connections_per_client: Some(100),
        rate_per_client: Some(Rate {
            amount: 1,
            period: Duration::from_secs(600),
            burst: 40,
        }),
        ..GuardSettings::default()
    };
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let mut config = config(driver);
        config.max_sources = REMEMBERED;
        let (bed, port) = (TestBed::start(config), Port::reserve());
        bed.activate(plans::plan(
            1,
            &[listener(port.loopback_key(), &[endpoint.share()], &guard)],
        ));
        bed.wait_bound();
        let dial = |from: Ipv4Addr| dial_from(from, port.address());
        let mut kept_session = dial(source(7, 1));
        assert_eq!(try_echo(&mut kept_session), EchoOutcome::Served);
        let spent = source(7, 2);
        while try_echo(&mut dial(spent)) == EchoOutcome::Served {}

        let (stop, asked) = (AtomicBool::new(false), AtomicU64::new(0));
        std::thread::scope(|scope| {
            let _stop = Stop(&stop);
            let polite = scope.spawn(|| {
                // Rotate addresses, so that each client stays below its rate.
                for fourth in (10..=250).cycle() {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    assert_eq!(try_echo(&mut dial(source(8, fourth))), EchoOutcome::Served);
                    asked.fetch_add(1, Ordering::Relaxed);
                    #[expect(clippy::disallowed_methods, reason = "paces a client")]
                    std::thread::park_timeout(Duration::from_millis(50));
                }
            });
            flood(sources, &dial);
            eventually("normal clients are still served", || {
                match asked.load(Ordering::Relaxed) {
                    0 => Err("none was served"),
                    _ => Ok(()),
                }
            });
            stop.store(true, Ordering::Relaxed);
            polite.join().expect("no normal client is rejected");
        });
        assert_eq!(try_echo(&mut kept_session), EchoOutcome::Served, "the session is kept");
        assert_eq!(
            try_echo(&mut dial(spent)),
            EchoOutcome::Reset,
            "spent tokens stay spent"
        );
        expect_bounded(&bed);
    }
}

/// Each source holds a connection briefly. The flood is throttled to half a CPU.
fn flood(sources: u32, dial: &impl Fn(Ipv4Addr) -> TcpStream) {
    let since = Instant::now();
    let mut held = VecDeque::with_capacity(HELD);
    for number in 0..sources {
        if held.len() == HELD {
            held.pop_front();
        }
        let client = dial(Ipv4Addr::from_bits(0x7f20_0001 + number));
        crate::bed::reset_on_close(&client);
        held.push_back(client);
        if number % 64 == 0 {
            // Nanoseconds on a processor come first (Documentation/scheduler/sched-stats.rst).
            let text = std::fs::read_to_string("/proc/thread-self/schedstat").expect("the kernel counts");
            let used = text.split_whitespace().next().and_then(|used| used.parse().ok());
            let used = Duration::from_nanos(used.expect("a number"));
            if used > since.elapsed() / 2 {
                #[expect(clippy::disallowed_methods, reason = "limits the flood to half a core")]
                std::thread::park_timeout(used.saturating_sub(since.elapsed() / 2));
            }
        }
    }
}

/// Asserts that the table stayed within its capacity and evicted entries.
fn expect_bounded(bed: &TestBed) {
    eventually("the table's gauges", || {
        let figure = |name: &str| {
            let values = recorded().values(name);
            values.get(&format!("{name}{{}}")).copied().unwrap_or_default()
        };
        let (used, shed) = (figure("sources_used"), figure("sources_shed_total"));
        let sessions = u32::try_from(bed.plane.stats().sessions).expect("few");
        let most = f64::from(u32::try_from(REMEMBERED).expect("few") + sessions);
        if used > 0.0 && used <= most && shed > 0.0 {
            Ok(())
        } else {
            Err(format!("{used} clients of {most}, {shed} forgotten"))
        }
    });
}

struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
