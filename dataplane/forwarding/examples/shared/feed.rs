//! Puts short connections into a node's flow table as the BPF program leaves them, for a tenth of the CPU time of their packets.

use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::atomic::Ordering::Relaxed;

use aya::maps::MapData;
use aya::programs::{SchedClassifier, TestRun as _, TestRunOptions};

use crate::abi::{Code, Mapping, OPERATIONS, Operation, Tuple, flag, mode};
use crate::kernel::mapped::{Atomic, MappedArray};
use crate::kernel::slots::Slots;
use crate::kernel::timings::Timings;
use crate::tests::bed::{Node, PORT, client};

const ETHERNET_HEADER: usize = 14;
/// The node that carries the connections.
const OWNER: u32 = 1;

pub(crate) struct Feed {
    control: SchedClassifier,
    slots: Slots,
    timings: Timings,
}

fn map<T: Atomic>(program: &SchedClassifier, name: &str) -> Result<MappedArray<T>, Box<dyn Error>> {
    for id in program.info()?.map_ids()?.unwrap_or_default() {
        let map = MapData::from_id(id)?;
        if map.info()?.name() == name.as_bytes() {
            return Ok(MappedArray::map(map.fd().as_fd().try_clone_to_owned()?)?);
        }
    }
    Err(format!("the program has no map {name}").into())
}

/// The test network's host with this number. Its own function parses text, which would cost as much as the rest of the feed.
fn host(number: u8) -> IpAddr {
    IpAddr::from([198, 18, 0, number])
}

/// The mapping of a connection to one of 64 endpoints.
pub(crate) fn mapping(number: u32, is_nat: bool) -> Mapping {
    let [endpoint, low, high, _] = ((number / 64) << 8 | (number % 64)).to_le_bytes();
    let endpoint = SocketAddr::new(host(11 + endpoint), if is_nat { 8080 } else { PORT });
    let source = SocketAddr::new(host(201), u16::from_le_bytes([low, high]));
    Mapping {
        client: Tuple::tcp(client(true, number), SocketAddr::new(host(100), PORT)),
        reply: Tuple::tcp(endpoint, source),
        id: (u64::from(number) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15),
        initial: 101,
        mode: if is_nat { mode::NAT } else { mode::DIRECT_RETURN },
        ..Mapping::default()
    }
}

impl Feed {
    pub(crate) fn new(node: &Node) -> Result<Feed, Box<dyn Error>> {
        let control = node.program_named("control");
        Ok(Feed {
            slots: map(&control, "flows")?,
            timings: map(&control, "timings")?,
            control,
        })
    }

    /// The slots of the mappings, which are beyond the table for those that had no room.
    fn install(&self, mappings: &[Mapping; OPERATIONS], flags: u32) -> [u32; OPERATIONS] {
        let mut operations = mappings.map(|mapping| Operation {
            code: Code::Install as u32,
            slot: flags,
            mapping,
        });
        let frame = [&[0; ETHERNET_HEADER][..], bytemuck::cast_slice(&operations)].concat();
        let mut output = vec![0; frame.len()];
        let result = self.control.test_run(TestRunOptions {
            data_in: Some(&frame),
            data_out: Some(&mut output),
            ..TestRunOptions::default()
        });
        bytemuck::cast_slice_mut(&mut operations).copy_from_slice(&output[ETHERNET_HEADER..]);
        operations.map(|operation| if result.is_ok() { operation.slot } else { u32::MAX })
    }

    /// Adds the flows as their records do on a peer. Returns how many had room.
    pub(crate) fn replicate(&self, mappings: &[Mapping; OPERATIONS]) -> usize {
        let slots = self.install(mappings, flag::HALF_OPEN | flag::KNOWN[0]);
        let cells = slots.into_iter().filter_map(|slot| self.slots.get(slot));
        cells.inspect(|cell| cell.carrier.store(OWNER, Relaxed)).count()
    }

    /// Adds connections that have had a request, a response and their FINs. Returns how many had room.
    pub(crate) fn connect_and_close(&self, mappings: &[Mapping; OPERATIONS]) -> usize {
        let sides = if mappings[0].mode == mode::NAT { 0..2 } else { 0..1 };
        let of_side = |side: usize| flag::ACTIVE[side] | flag::SEEN[side] | flag::KNOWN[side] | flag::FIN[side];
        let flags = sides.clone().map(of_side).sum();
        let slots = self.install(mappings, flags).into_iter();
        let cells = slots.filter_map(|slot| self.slots.get(slot).zip(self.timings.get(slot)));
        let filled = cells.inspect(|(cell, timing)| {
            cell.carrier.store(OWNER, Relaxed);
            for side in sides.clone() {
                cell.bytes[side].store(400, Relaxed);
                cell.packets[side].store(5, Relaxed);
                cell.sequence[side].store(502, Relaxed);
                timing.rtt_us[side].store(200, Relaxed);
            }
            timing.connect_us.store(200, Relaxed);
            timing.responses[0].store(900, Relaxed);
            timing.longest.store(900, Relaxed);
            timing.written.store(1, Relaxed);
        });
        filled.count()
    }
}
