//! Source ACLs and rejection modes.

use std::net::Ipv4Addr;

use guideway_plan::diagnosis::{Basis, Cause};
use guideway_plan::plan::{GuardSettings, Refusal, UdpSettings};

use super::clients::{
    EchoOutcome, dial_from, expect_closed, expect_reset, expect_silence, filter, listener, settings, source, try_echo,
};
use crate::bed::datagrams::{Server, UdpPort, answers, client_on, listener as udp_listener, mirror};
use crate::bed::endpoint::Endpoint;
use crate::bed::recorder::recorded;
use crate::bed::{DRIVERS, Port, TestBed, config, plans};

/// Serves 127.0.0.0/8 less 127.0.6.0/24, of which 127.0.6.7 is served.
fn mixed() -> GuardSettings {
    GuardSettings {
        sources: Some(filter(
            false,
            &[("127.0.0.0/8", true), ("127.0.6.0/24", false), ("127.0.6.7", true)],
        )),
        ..GuardSettings::default()
    }
}

/// Each source, and whether it is served.
const CASES: [(Ipv4Addr, bool); 4] = [
    (Ipv4Addr::LOCALHOST, true),
    (Ipv4Addr::new(127, 0, 6, 6), false),
    (Ipv4Addr::new(127, 0, 6, 7), true),
    (Ipv4Addr::new(127, 0, 6, 8), false),
];

#[test]
fn acl_uses_longest_prefix() {
    recorded();
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let (bed, port) = (TestBed::start(config(driver)), Port::reserve());
        bed.activate(plans::plan(
            1,
            &[listener(port.loopback_key(), &[endpoint.share()], &mixed())],
        ));
        bed.wait_bound();
        for (source, served) in CASES {
            let expected = if served {
                EchoOutcome::Served
            } else {
                EchoOutcome::Reset
            };
            assert_eq!(try_echo(&mut dial_from(source, port.address())), expected, "{source}");
        }
        expect_closed(port.number(), "acl_denied", 2.0);
        bed.wait_sessions(0);
    }
}

#[test]
fn acl_change_spares_existing_connections() {
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let (bed, port) = (TestBed::start(config(driver)), Port::reserve());
        let open = plans::listener(port.loopback_key(), Some(&[endpoint.share()]));
        bed.activate(plans::plan(1, &[open]));
        bed.wait_bound();
        let source = source(6, 6);
        let mut early = dial_from(source, port.address());
        assert_eq!(try_echo(&mut early), EchoOutcome::Served);
        bed.activate(plans::plan(
            2,
            &[listener(port.loopback_key(), &[endpoint.share()], &mixed())],
        ));
        assert_eq!(try_echo(&mut dial_from(source, port.address())), EchoOutcome::Reset);
        assert_eq!(try_echo(&mut early), EchoOutcome::Served);
    }
}

#[test]
fn drop_policy_closes_silently() {
    // Without the capability, Drop falls back to a reset.
    let may_drop = rustix::process::geteuid().is_root() && has_net_admin();
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let (bed, port) = (TestBed::start(config(driver)), Port::reserve());
        let guard = GuardSettings {
            refusal: Refusal::Drop,
            ..mixed()
        };
        bed.activate(plans::plan(
            1,
            &[listener(port.loopback_key(), &[endpoint.share()], &guard)],
        ));
        bed.wait_bound();
        let mut client = dial_from(source(6, 6), port.address());
        bed.wait_sessions(0);
        if may_drop {
            expect_silence(&mut client);
        } else {
            expect_reset(&mut client);
        }
        // The kernel resets the unknown connection.
        assert_eq!(try_echo(&mut client), EchoOutcome::Reset);
    }
}

/// Whether this process has `CAP_NET_ADMIN`, which root of a container may lack.
fn has_net_admin() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").expect("status");
    let capabilities = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let bits = u64::from_str_radix(capabilities.expect("capabilities").trim(), 16).expect("hexadecimal");
    bits & (1 << 12) != 0
}

#[test]
fn denied_datagrams_open_no_flow() {
    recorded();
    for driver in DRIVERS {
        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let bed = TestBed::start(config(driver));
        let udp = UdpSettings::default();
        let listener = udp_listener(udp_port.key(), Some(&[server.share()]), &settings(mixed()), &udp);
        bed.activate(plans::plan(1, &[listener]));
        bed.wait_bound();
        let mut served = 0;
        for (source, serves) in CASES {
            let client = client_on(source.into());
            if serves {
                mirror(&client, udp_port.address());
                served += 1;
            } else {
                assert!(!answers(&client, udp_port.address()), "{source}");
            }
            assert_eq!(bed.plane.stats().flows, served);
        }
        let port = udp_port.port();
        crate::bed::eventually("the drops to be counted", || {
            let values = recorded().values(&format!("listener=port-{port},"));
            let dropped = values
                .iter()
                .find(|(name, _)| name.starts_with("datagrams_dropped_total") && name.ends_with("reason=acl_denied}"));
            match dropped {
                Some((_, 2.0)) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }
}

/// Waits for the expected counts of denied, closed and connected sessions.
fn expect_counts(bed: &TestBed, expected: [u64; 3]) {
    crate::bed::eventually(&format!("{expected:?}"), || {
        let mut sum = [0; 3];
        for counts in bed.plane.failure_counts().values() {
            let denied = counts.seen[Cause::ClientsDenied.index()];
            for (sum, more) in sum
                .iter_mut()
                .zip([denied, counts.of[Basis::Sessions as usize], counts.served])
            {
                *sum += more;
            }
        }
        if sum == expected {
            Ok(())
        } else {
            Err(format!("{sum:?}"))
        }
    });
}

#[test]
fn denials_are_counted_for_diagnosis() {
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let (bed, port) = (TestBed::start(config(driver)), Port::reserve());
        let tcp = listener(port.loopback_key(), &[endpoint.share()], &mixed());
        bed.activate(plans::plan(1, &[tcp]));
        bed.wait_bound();
        let mut served = dial_from(source(0, 1), port.address());
        assert_eq!(try_echo(&mut served), EchoOutcome::Served);
        assert_eq!(
            try_echo(&mut dial_from(source(6, 6), port.address())),
            EchoOutcome::Reset
        );
        expect_counts(&bed, [1, 1, 1]);
        drop(served);
        expect_counts(&bed, [1, 2, 0]);

        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let bed = TestBed::start(config(driver));
        let udp = UdpSettings::default();
        let listener = udp_listener(udp_port.key(), Some(&[server.share()]), &settings(mixed()), &udp);
        bed.activate(plans::plan(1, &[listener]));
        bed.wait_bound();
        mirror(&client_on(source(0, 1).into()), udp_port.address());
        assert!(!answers(&client_on(source(6, 6).into()), udp_port.address()));
        expect_counts(&bed, [1, 1, 1]);
    }
}
