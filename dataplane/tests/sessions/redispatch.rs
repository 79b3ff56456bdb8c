//! Redispatch, and plan changes while sessions are connecting.

use std::io::Write;
use std::net::SocketAddr;
use std::time::Duration;

use guideway_maglev::Target;
use guideway_plan::plan::{EndpointPhase, TlsHandling, UdpSettings};

use crate::bed::datagrams::{ClosedPort, Server, UdpPort, ask, bed};
use crate::bed::endpoint::{Blackhole, Endpoint};
use crate::bed::first_choice::FirstChoice;
use crate::bed::plans::{self, Phases};
use crate::bed::tls::{self, Authority, TlsTestBed, VERSIONS, client_hello};
use crate::bed::{DRIVERS, Port, TestBed, config, eventually, read_exactly};

/// Each first attempt hangs, so that the redispatch follows the plan change.
#[test]
fn redispatch_uses_current_plan() {
    for driver in DRIVERS {
        let hole = Blackhole::open();
        let (leaves, comes) = (Endpoint::named("old"), Endpoint::named("new"));
        let mut config = config(driver);
        config.connect_timeout = Duration::from_millis(500);
        let (bed, port) = (TestBed::start(config), Port::reserve());
        let heavy = (hole.share().0, 1_000_000);
        let shares = [heavy, leaves.share()];
        bed.activate(plans::plan(1, &[plans::listener(port.loopback_key(), Some(&shares))]));
        bed.wait_bound();
        let hanging = FirstChoice::new(&shares, port.address());
        let streams: Vec<_> = (0..20).map(|_| hanging.dial()).collect();
        bed.wait_sessions(20);
        let shares = [heavy, leaves.share(), comes.share()];
        let standings = [(leaves.address(), EndpointPhase::Leaving)];
        let phases = Phases {
            active: &shares,
            standings: &standings,
            ..Phases::default()
        };
        bed.activate(phases.plan(2, port.loopback_key()));
        for stream in &streams {
            assert_eq!(read_exactly(stream, 3), b"new");
        }
    }
}

#[test]
fn client_hello_routes_by_current_plan() {
    for driver in DRIVERS {
        let authority = Authority::new();
        let trust = authority.client(&VERSIONS);
        let (old, new) = (Endpoint::named("old"), Endpoint::named("new"));
        let listener = |endpoint: &Endpoint| {
            let routes = [tls::route("shop.test", &[endpoint.share()], None)];
            tls::listener("shop.test", TlsHandling::Passthrough, &routes)
        };
        let bed = TlsTestBed::start(config(driver), &[listener(&old)]);
        let hello = client_hello("shop.test", &trust);
        let (first, rest) = hello.split_at(hello.len() / 2);
        let mut streams: Vec<_> = (0..10).map(|_| bed.dial()).collect();
        for stream in &mut streams {
            stream.write_all(first).expect("write");
        }
        bed.bed.wait_sessions(10);
        for generation in 2..5 {
            bed.activate(generation, &[listener(&new)]);
        }
        for stream in &mut streams {
            stream.write_all(rest).expect("write");
            assert_eq!(read_exactly(stream, 3), b"new");
        }
        let row = bed.bed.plane.sessions(|_| true).found.remove(0);
        assert_eq!(row.sni.as_deref(), Some("shop.test"));
        assert_eq!(&*row.route, "test/route-shop.test");
    }
}

#[test]
fn passthrough_redispatch_uses_current_plan() {
    for driver in DRIVERS {
        let authority = Authority::new();
        let trust = authority.client(&VERSIONS);
        let hole = Blackhole::open();
        let (old, new) = (Endpoint::named("old"), Endpoint::named("new"));
        let shares = |endpoint: &Endpoint| [(hole.share().0, 1_000_000), endpoint.share()];
        let listener = |endpoint: &Endpoint| {
            let routes = [tls::route("shop.test", &shares(endpoint), None)];
            tls::listener("shop.test", TlsHandling::Passthrough, &routes)
        };
        let mut config = config(driver);
        config.connect_timeout = Duration::from_millis(500);
        let bed = TlsTestBed::start(config, &[listener(&old)]);
        let hello = client_hello("shop.test", &trust);
        let hanging = FirstChoice::new(&shares(&old), bed.address());
        let mut streams: Vec<_> = (0..10).map(|_| hanging.dial()).collect();
        for stream in &mut streams {
            stream.write_all(&hello).expect("write");
        }
        eventually("all to dial", || {
            let dialing = bed.bed.plane.sessions(|row| row.endpoint.is_some()).found.len();
            if dialing == 10 { Ok(()) } else { Err(dialing) }
        });
        bed.activate(2, &[listener(&new)]);
        for stream in &streams {
            assert_eq!(read_exactly(stream, 3), b"new");
        }
    }
}

/// Seconds of use, or a change of its tables, prove that a redispatched flow is worth a pin; a single question does
/// not.
#[test]
fn redispatched_flow_is_pinned_after_delay() {
    for driver in DRIVERS {
        for by_plan in [true, false] {
            let dead = ClosedPort::at();
            let live = Server::echo();
            let third = Server::echo();
            let shares = [(Target::Endpoint(dead.address()), 1_000_000), live.share()];
            let udp_port = UdpPort::reserve();
            let bed = bed(config(driver), &udp_port, &shares, &UdpSettings::default());
            let refused = FirstChoice::new(&shares, udp_port.address());
            let client = refused.client();
            assert_eq!(ask(&client, udp_port.address(), b"hello"), b"hello");
            assert_eq!(bed.plane.pin_needs(), []);
            if by_plan {
                let next = [shares[0], shares[1], third.share()];
                let phases = Phases {
                    active: &shares,
                    prepared: Some(&next),
                    ..Phases::default()
                };
                bed.prepare(phases.plan(2, udp_port.key()));
                assert_eq!(needed(&bed), [live.address()]);
            } else {
                let other = refused.client();
                assert_eq!(ask(&other, udp_port.address(), b"one question"), b"one question");
                eventually("the flow to need a pin", || {
                    assert_eq!(ask(&client, udp_port.address(), b"again"), b"again");
                    let needed = needed(&bed);
                    if needed == [live.address()] {
                        Ok(())
                    } else {
                        Err(format!("{needed:?}"))
                    }
                });
                let rows = bed.plane.sessions(|_| true).found;
                assert!(rows.iter().all(|row| row.age >= Duration::from_secs(4)), "{rows:?}");
            }
        }
    }
}

fn needed(bed: &TestBed) -> Vec<SocketAddr> {
    let needs = bed.plane.pin_needs().into_iter();
    needs.map(|(_, endpoint)| endpoint).collect()
}
