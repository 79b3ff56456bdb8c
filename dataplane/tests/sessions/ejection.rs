//! Passive health checks.

use std::io::Read;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use guideway_maglev::Target;
use guideway_plan::health::{EjectionCause, Passive};
use guideway_plan::node::SocketKey;
use guideway_plan::plan::{Entry, Listener, ListenerService};

use crate::bed::datagrams::{ClosedPort, Server, UdpPort, ask, client_on};
use crate::bed::endpoint::{Blackhole, Endpoint};
use crate::bed::first_choice::FirstChoice;
use crate::bed::plans::{self, Share};
use crate::bed::{DRIVERS, Port, TestBed, config, dial, eventually, read_exactly, read_to_end, reset};

/// Longer than any test.
const LONG: Duration = Duration::from_secs(3600);

fn passive(consecutive: u32, most_percent: u8, ejection: Duration) -> Passive {
    Passive {
        is_implicit: false,
        ignores_resets: false,
        consecutive,
        failure_percent: None,
        window: LONG,
        ejection,
        longest_ejection: ejection,
        most_percent,
    }
}

/// A listener whose pool has this passive check.
fn checked_listener(socket: SocketKey, shares: &[Share], passive: &Passive) -> Listener {
    let mut listener = plans::listener(socket, Some(shares));
    let ListenerService::Opaque(service) = &mut listener.service else {
        panic!("an opaque listener")
    };
    let pool = &mut service.route.as_mut().expect("a route").pool;
    for entry in &mut Arc::make_mut(pool).entries {
        if let Entry::Endpoint { upstream, .. } = entry {
            Arc::make_mut(upstream).passive = Some(Arc::new(passive.clone()));
        }
    }
    listener
}

/// A weight that makes the endpoint nearly every session's first choice.
fn heavy(endpoint: SocketAddr) -> Share {
    (Target::Endpoint(endpoint), 1_000_000)
}

fn ejected(bed: &TestBed) -> Vec<(SocketAddr, EjectionCause)> {
    let all = bed.plane.ejections().into_iter();
    all.map(|ejection| (ejection.endpoint, ejection.cause)).collect()
}

#[test]
fn three_early_resets_eject_endpoint() {
    for driver in DRIVERS {
        let met = Arc::new(AtomicUsize::new(0));
        let resetting = Endpoint::serve({
            let met = Arc::clone(&met);
            move |stream| {
                met.fetch_add(1, Ordering::SeqCst);
                reset(stream);
            }
        });
        let good = Endpoint::named("good");
        let (bed, port) = (TestBed::start(config(driver)), Port::reserve());
        let shares = [heavy(resetting.address()), good.share()];
        let passive = passive(3, 50, LONG);
        bed.activate(plans::plan(
            1,
            &[checked_listener(port.loopback_key(), &shares, &passive)],
        ));
        bed.wait_bound();
        let clients = FirstChoice::new(&shares, port.address());
        for _ in 0..3 {
            assert_eq!(read_to_end(&clients.dial()).0, b"");
        }
        assert_eq!(ejected(&bed), [(resetting.address(), EjectionCause::Resetting)]);
        for _ in 0..20 {
            assert_eq!(read_exactly(&clients.dial(), 4), b"good");
        }
        assert_eq!(met.load(Ordering::SeqCst), 3);
        // Removing the policy ends the ejection.
        bed.activate(plans::plan(2, &[plans::listener(port.loopback_key(), Some(&shares))]));
        assert_eq!(read_to_end(&clients.dial()).0, b"");
    }
}

#[test]
fn connect_failures_eject_temporarily() {
    for driver in DRIVERS {
        let hole = Blackhole::open();
        let Target::Endpoint(silent) = hole.share().0 else {
            panic!("an endpoint")
        };
        for dead in [plans::closed_address(), silent] {
            let good = Endpoint::named("good");
            let mut config = config(driver);
            config.connect_timeout = Duration::from_millis(50);
            let (bed, port) = (TestBed::start(config), Port::reserve());
            let shares = [heavy(dead), good.share()];
            let begin = |generation, ejection| {
                let passive = passive(2, 50, ejection);
                bed.activate(plans::plan(
                    generation,
                    &[checked_listener(port.loopback_key(), &shares, &passive)],
                ));
            };
            begin(1, LONG);
            bed.wait_bound();
            let clients = FirstChoice::new(&shares, port.address());
            let served = || assert_eq!(read_exactly(&clients.dial(), 4), b"good");
            served();
            assert_eq!(ejected(&bed), []);
            served();
            assert_eq!(ejected(&bed), [(dead, EjectionCause::NotAccepting)]);
            served();
        }
        let (bed, port) = (TestBed::start(config(driver)), Port::reserve());
        let (dead, good) = (plans::closed_address(), Endpoint::named("good"));
        let passive = passive(1, 50, Duration::from_millis(200));
        let shares = [heavy(dead), good.share()];
        let listener = checked_listener(port.loopback_key(), &shares, &passive);
        bed.activate(plans::plan(1, &[listener]));
        bed.wait_bound();
        let stream = FirstChoice::new(&shares, port.address()).dial();
        assert_eq!(read_exactly(&stream, 4), b"good");
        eventually("the ejection to end", || {
            let out = ejected(&bed);
            if out.is_empty() {
                Ok(())
            } else {
                Err(format!("{out:?}"))
            }
        });
    }
}

#[test]
fn max_ejection_percent_is_enforced() {
    for driver in DRIVERS {
        let dead = [
            plans::closed_address(),
            plans::closed_address(),
            plans::closed_address(),
        ];
        let good = Endpoint::named("good");
        let (bed, port) = (TestBed::start(config(driver)), Port::reserve());
        let mut shares = dead.map(heavy).to_vec();
        shares.push(good.share());
        let listener = checked_listener(port.loopback_key(), &shares, &passive(1, 50, LONG));
        bed.activate(plans::plan(1, &[listener]));
        bed.wait_bound();
        // Every session that tries all of them fails at those three, most often in another order.
        eventually("two ejections", || {
            drop(dial(port.address()));
            let out = ejected(&bed).len();
            if out == 2 { Ok(()) } else { Err(out) }
        });
        for _ in 0..30 {
            // A reply or a close means that all attempts are done.
            (&dial(port.address())).read_exact(&mut [0]).ok();
            assert_eq!(ejected(&bed).len(), 2);
        }
    }
}

#[test]
fn port_unreachable_of_several_clients_ejects_udp_endpoint() {
    for driver in DRIVERS {
        let (dead, live) = (ClosedPort::at(), Server::echo());
        let udp_port = UdpPort::reserve();
        let bed = TestBed::start(config(driver));
        let shares = [heavy(dead.address()), live.share()];
        let listener = checked_listener(udp_port.key(), &shares, &passive(2, 50, LONG));
        let refused = FirstChoice::new(&shares, udp_port.address());
        bed.activate(plans::plan(1, &[listener]));
        bed.wait_bound();
        for _ in 0..20 {
            assert_eq!(ask(&refused.client(), udp_port.address(), b"hello"), b"hello");
        }
        assert_eq!(ejected(&bed), []);
        let other = refused.client_from(|| client_on([127, 0, 0, 2].into()));
        assert_eq!(ask(&other, udp_port.address(), b"hello"), b"hello");
        eventually("the ejection", || {
            let out = ejected(&bed);
            let expected = [(dead.address(), EjectionCause::NotAccepting)];
            if out == expected {
                Ok(())
            } else {
                Err(format!("{out:?}"))
            }
        });
        assert_eq!(ask(&refused.client(), udp_port.address(), b"hello"), b"hello");
    }
}
