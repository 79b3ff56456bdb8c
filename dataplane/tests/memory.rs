//! Buffer memory is released after a peak. Resident memory is per process, so this file has one test.

#[path = "bed/bed.rs"]
mod bed;

use std::io::Write;
use std::num::NonZeroUsize;

use bed::datagrams::{self, Server, UdpPort, ask, client};
use bed::endpoint::Endpoint;
use bed::{TestBed, config, dial, eventually, pattern, read_exactly};
use guideway_dataplane::{Config, Driver};
use guideway_plan::plan::UdpSettings;

const MIB: usize = 1 << 20;

#[test]
fn buffers_are_released_and_reused() {
    // As a node does; without it the allocator may hand out buffers that are in memory already.
    guideway_dataplane::memory::give_back();
    let settings = || Config {
        threads: NonZeroUsize::MIN,
        ..config(Driver::IoUring)
    };

    let endpoint = Endpoint::echo();
    let (_bed, address) = TestBed::with_pool(settings(), &[endpoint.share()]);
    let (connection, message) = (dial(address), pattern(1, 4000));
    assert_grows_and_shrinks(3 * MIB / 2, || {
        (&connection).write_all(&message).expect("write");
        assert!(read_exactly(&connection, message.len()) == message);
    });

    let (server, udp_port) = (Server::echo(), UdpPort::reserve());
    let _bed = datagrams::bed(settings(), &udp_port, &[server.share()], &UdpSettings::default());
    let (socket, datagram) = (client(), pattern(2, 60_000));
    assert_grows_and_shrinks(5 * MIB, || {
        assert!(ask(&socket, udp_port.address(), &datagram) == datagram)
    });
}

/// Asserts twice that traffic grows the process by `bytes`, and that idling shrinks it again.
fn assert_grows_and_shrinks(bytes: usize, exchange: impl Fn()) {
    for _ in 0..2 {
        let before = resident();
        let peak = eventually("a peak", || {
            (0..300).for_each(|_| exchange());
            let found = resident();
            (found >= before + bytes)
                .then_some(found)
                .ok_or(format!("{found} bytes after {before}"))
        });
        eventually("its end", || {
            let found = resident();
            (found + bytes <= peak)
                .then_some(())
                .ok_or(format!("{found} bytes after {peak}"))
        });
    }
}

fn resident() -> usize {
    let memory = std::fs::read_to_string("/proc/self/smaps_rollup").expect("smaps_rollup");
    let line = memory.lines().find_map(|line| line.strip_prefix("Anonymous:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<usize>().ok());
    kib.expect("a number of KiB") << 10
}
