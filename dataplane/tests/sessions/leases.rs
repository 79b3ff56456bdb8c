//! A session to a single writer needs a lease for its whole life.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use guideway_plan::lease::{WriterLease, WriterLeases};
use guideway_plan::pin::PoolNumber;

use crate::bed::endpoint::Endpoint;
use crate::bed::plans::Phases;
use crate::bed::{DRIVERS, Port, TestBed, config, dial, read_exactly, read_to_end};

fn lease(pool: u32, writer: Option<SocketAddr>) -> WriterLeases {
    let lease = WriterLease {
        writer,
        until: Instant::now() + Duration::from_secs(3_600),
        admits: true,
        hold: Duration::ZERO,
        awaits_first_writer: false,
    };
    WriterLeases::from([(PoolNumber(pool), lease)])
}

fn assert_echoes(mut stream: &TcpStream) {
    stream.write_all(b"write").expect("an open session");
    assert_eq!(read_exactly(stream, 5), b"write");
}

/// The sessions belong to pool 7. Pool 8 is that of a renamed route.
#[test]
fn sessions_stay_fenced_after_their_route_is_renamed() {
    for (driver, is_fenced) in DRIVERS.into_iter().flat_map(|driver| [(driver, true), (driver, false)]) {
        let (bed, port, server) = (TestBed::start(config(driver)), Port::reserve(), Endpoint::echo());
        let phases = Phases {
            active: &[server.share()],
            ..Phases::default()
        };
        bed.activate(phases.plan(1, port.loopback_key()));
        bed.wait_bound();
        let set = |leases| {
            bed.plane.lease_table().set(leases);
            // The workers have the leases when they answer.
            drop(bed.plane.sessions(|_| false));
        };
        let older = dial(port.address());
        assert_echoes(&older);
        set(lease(7, Some(server.address())));
        let newer = dial(port.address());
        assert_echoes(&newer);

        set(lease(8, Some(server.address())));
        [&older, &newer].into_iter().for_each(assert_echoes);
        set(if is_fenced { lease(8, None) } else { WriterLeases::new() });
        for stream in [&older, &newer] {
            assert_eq!(read_to_end(stream).0, b"");
        }
    }
}
