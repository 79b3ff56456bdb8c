//! The loaded program and its maps.

mod attach;
mod bans;
mod dirty;
mod hops;
mod lookups;
mod mapped;
mod mirror;
mod probe;
mod routes;
mod slots;
mod tables;
mod tcx;
mod timings;
mod traces;

use std::error::Error;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use aya::maps::{Array, Map, MapData, MapError, PerCpuArray, ProgramArray, RingBuf};
use aya::programs::{ProgramError, SchedClassifier, TestRun as _, TestRunOptions};
use aya::{Ebpf, EbpfError, EbpfLoader, VerifierLogLevel};
use rustix::thread::{CapabilitySet, capabilities};

pub(crate) use self::attach::{Attachments, detach_all};
use self::bans::BanTrie;
pub(crate) use self::dirty::DirtySlots;
use self::hops::Hops;
pub(crate) use self::lookups::Lookups;
pub(crate) use self::mirror::Mirror;
pub use self::probe::{Privileges, probe};
use self::routes::RouteTrie;
pub(crate) use self::slots::{Slot, Slots};
pub(crate) use self::tables::TableArray;
pub(crate) use self::timings::{TimingSlot, Timings};
use self::traces::TraceMaps;
use crate::abi::{self, CHUNK_BYTES, Code, Counter, Hop, Mapping, OPERATIONS, Operation};

static OBJECT: &[u8] = aya::include_bytes_aligned!(concat!(env!("CARGO_MANIFEST_DIR"), "/bpf/forward.o"));

/// The programs that `forward` continues with, in the order of `enum stage`.
const STAGES: [&str; 3] = ["open_flow", "receive_record", "split_reply"];

const PROGRAMS: [&str; 10] = [
    "forward",
    STAGES[0],
    STAGES[1],
    STAGES[2],
    "transmit",
    "egress",
    "inject",
    "probe",
    "retransmit",
    "control",
];

const ETHERNET_HEADER: usize = 14;
const MAX_TCP_OPTIONS: usize = 40;
/// Ports of all forwarded listeners together; a listener beyond that is refused.
pub(crate) const MAX_PORTS: u32 = 131_072;
/// Clients whose rate or path MTU is tracked, and sockets that may be handed over. The least recently used is forgotten.
const RECENT: u32 = 65_536;
/// Fragmented packets in flight. As many again are divided between namespaces.
pub(crate) const FRAGMENTS: u32 = 8192;
/// Fragments that wait for their first; the least recently used is dropped.
const HELD_FRAGMENTS: u32 = 1024;
/// Further clients whose rate is tracked, divided between namespaces.
pub(crate) const RESERVED_RATES: u32 = 16_384;
/// Endpoint addresses of all forwarded routes together. The map `hops` has that many entries.
pub(crate) const MAX_HOPS: usize = 65_536;
/// The host's own addresses that the program knows. Clients on further ones are treated as remote.
pub(crate) const MAX_OWN_ADDRESSES: usize = 4096;
/// QUIC flows whose connection IDs the program has. The proxy relays the datagrams of further ones.
const MAX_QUIC_FLOWS: u32 = 32_768;

pub(crate) type Chunk = [u8; CHUNK_BYTES];

/// Why the program cannot run on this node.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The process lacks a capability.
    #[error("{0}")]
    Prerequisite(String),
    /// The maps could not be created.
    #[error("failed to create the BPF maps: {}; allow the bpf system call, or lower forwarding.max_flows", causes(.0))]
    Maps(#[from] Box<EbpfError>),
    /// A map is not what this binary expects, or cannot be written.
    #[error("failed to use a BPF map: {}", causes(.0))]
    Map(#[from] MapError),
    /// The kernel refused the program, or did not attach it.
    #[error("failed to load or attach the BPF program: {}", program_error(.0))]
    Program(#[from] ProgramError),
    /// The object lacks a map or program.
    #[error("the BPF object has no {0}")]
    Missing(&'static str),
    /// Another system call failed.
    #[error("failed to set up kernel forwarding: {0}")]
    System(#[from] io::Error),
}

/// The result of running the program on one frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TestRun {
    /// The tc action: -1 to pass the frame on, 2 to drop it, 7 to redirect it.
    pub action: i32,
    /// The frame afterwards.
    pub frame: Vec<u8>,
    /// The time that the program took.
    pub duration: Duration,
}

/// The capabilities that this process lacks for kernel forwarding, with the remedy. [`probe`] tests the kernel.
pub(crate) fn missing_prerequisite() -> Option<String> {
    let held = capabilities(None).map_or(CapabilitySet::empty(), |sets| sets.effective);
    let needs = [
        (CapabilitySet::BPF | CapabilitySet::SYS_ADMIN, "CAP_BPF"),
        (CapabilitySet::NET_ADMIN, "CAP_NET_ADMIN"),
    ];
    let missing = needs.into_iter().filter(|(any, _)| !held.intersects(*any));
    let missing: Vec<&str> = missing.map(|(_, name)| name).collect();
    (!missing.is_empty()).then(|| {
        format!(
            "kernel forwarding needs {}; install the systemd unit of this version, or add to AmbientCapabilities and CapabilityBoundingSet",
            missing.join(" and ")
        )
    })
}

/// The first line of an error and of each of its sources.
fn causes(error: &dyn Error) -> String {
    let chain = std::iter::successors(Some(error), |error| (*error).source());
    let lines = chain.map(|error| error.to_string().lines().next().unwrap_or_default().to_owned());
    lines.collect::<Vec<String>>().join(": ")
}

/// The verifier's verdict follows the last function that it has accepted, and precedes its statistics.
fn program_error(error: &ProgramError) -> String {
    const VERDICT_LINES: usize = 4;
    let ProgramError::LoadError { io_error, verifier_log } = error else {
        return causes(error);
    };
    let log = verifier_log.to_string();
    let before_statistics = log.split("verification time").next().unwrap_or_default();
    let refused_function = before_statistics
        .rsplit("that match its prototype")
        .next()
        .unwrap_or_default();
    let lines = refused_function
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with("Func#"));
    let verdict: Vec<&str> = lines.take(VERDICT_LINES).collect();
    if verdict.is_empty() {
        return format!("{io_error}; allow the bpf system call in the seccomp filter and the security module");
    }
    format!(
        "the kernel's verifier refused it: {} ({io_error}); use a kernel that docs/reference/kernels.md lists as tested",
        verdict.join(" ")
    )
}

pub(crate) struct Kernel {
    object: Ebpf,
    pub(crate) slots: Arc<Slots>,
    pub(crate) dirty: Arc<DirtySlots>,
    pub(crate) timings: Timings,
    pub(crate) config: Array<MapData, abi::Config>,
    pub(crate) sources: Array<MapData, abi::Sources>,
    pub(crate) endpoint_sources: Mirror<abi::Address, u32>,
    pub(crate) local_endpoints: Array<MapData, abi::Sources>,
    pub(crate) peers: Array<MapData, abi::Peer>,
    pub(crate) addresses: Mirror<abi::Address, abi::Floating>,
    pub(crate) own_addresses: Mirror<abi::Address, u8>,
    pub(crate) guest_interfaces: Mirror<u32, u8>,
    pub(crate) ranked_peers: Mirror<u32, Hop>,
    pub(crate) hops: Hops,
    pub(crate) return_paths: Mirror<abi::Key, abi::Floating>,
    pub(crate) mtus: Mirror<u32, u32>,
    pub(crate) routes: RouteTrie,
    pub(crate) bans: BanTrie,
    pub(crate) pending_probes: aya::maps::HashMap<MapData, u32, u32>,
    pub(crate) senders: Mirror<u32, abi::Sender>,
    pub(crate) windows: aya::maps::HashMap<MapData, u32, [u64; abi::WINDOW]>,
    pub(crate) listeners: Mirror<abi::Key, abi::Listener>,
    pub(crate) pins: Mirror<abi::Tuple, abi::Key>,
    pub(crate) writer_leases: Mirror<abi::Key, i64>,
    pub(crate) allowances: Mirror<u32, abi::Allowance>,
    /// User space only adds and removes entries.
    pub(crate) usages: Mirror<u32, abi::Usage>,
    pub(crate) cookie_keys: Array<MapData, abi::CookieKey>,
    pub(crate) lookups: Arc<Lookups>,
    pub(crate) events: RingBuf<MapData>,
    pub(crate) traces: TraceMaps,
    pub(crate) tables: TableArray,
    state: Array<MapData, abi::State>,
    counters: PerCpuArray<MapData, u64>,
    admitted_packets: PerCpuArray<MapData, u64>,
    /// The kernel empties the map when its last descriptor is closed.
    _stages: ProgramArray<MapData>,
}

impl Kernel {
    /// Loads the program without attaching it. With one slot it serves only for second chances, and takes little memory.
    pub(crate) fn load(slots: u32) -> Result<Kernel, LoadError> {
        if let Some(missing) = missing_prerequisite() {
            return Err(LoadError::Prerequisite(missing));
        }
        let mut object = load_object(slots)?;
        let mut stages = ProgramArray::try_from(object.take_map("stages").ok_or(LoadError::Missing("stages"))?)?;
        for (index, name) in (0..).zip(STAGES) {
            stages.set(index, program(&mut object, name)?.fd()?, 0)?;
        }
        let mut take = |name| object.take_map(name).ok_or(LoadError::Missing(name));
        let mut take_array = |name| match take(name)? {
            Map::Array(array) => Ok(array.fd().as_fd().try_clone_to_owned()?),
            _ => Err(LoadError::Missing(name)),
        };
        let slots = Arc::new(Slots::map(take_array("flows")?)?);
        let dirty = Arc::new(DirtySlots::map(take_array("dirty_slots")?)?);
        let timings = Timings::map(take_array("timings")?)?;
        Ok(Kernel {
            timings,
            slots: Arc::clone(&slots),
            dirty: Arc::clone(&dirty),
            config: take(".data.config")?.try_into()?,
            sources: take("sources")?.try_into()?,
            endpoint_sources: Mirror::new(take("endpoint_sources")?)?,
            local_endpoints: take("local_endpoints")?.try_into()?,
            peers: take("peers")?.try_into()?,
            addresses: Mirror::new(take("addresses")?)?,
            own_addresses: Mirror::new(take("own_addresses")?)?,
            guest_interfaces: Mirror::new(take("guest_interfaces")?)?,
            ranked_peers: Mirror::new(take("ranked_peers")?)?,
            hops: Hops::new(take("hops")?, take(".data.hops")?)?,
            return_paths: Mirror::new(take("return_paths")?)?,
            mtus: Mirror::new(take("mtus")?)?,
            routes: RouteTrie::new(take("routes")?)?,
            bans: BanTrie::new(take("bans")?, take("ban_scopes")?)?,
            pending_probes: take("pending_probes")?.try_into()?,
            senders: Mirror::new(take("senders")?)?,
            windows: take("windows")?.try_into()?,
            listeners: Mirror::new(take("listeners")?)?,
            pins: Mirror::new(take("pins")?)?,
            writer_leases: Mirror::new(take("writer_leases")?)?,
            allowances: Mirror::new(take("allowances")?)?,
            usages: Mirror::new(take("usages")?)?,
            cookie_keys: take("cookie_keys")?.try_into()?,
            lookups: Arc::new(Lookups::new(slots, dirty, &mut take)?),
            events: take("events")?.try_into()?,
            traces: TraceMaps::new(take("trace_filters")?, take("trace_counts")?, take("trace_events")?)?,
            tables: TableArray::new(take("tables")?).ok_or(LoadError::Missing("tables"))?,
            state: take(".data.state")?.try_into()?,
            counters: take("counters")?.try_into()?,
            admitted_packets: take("admitted_packets")?.try_into()?,
            _stages: stages,
            object,
        })
    }

    pub(crate) fn state(&self) -> abi::State {
        self.state.get(&0, 0).unwrap_or_default()
    }

    /// Sets the number of the last replication record. The program must not be attached yet.
    pub(crate) fn set_sequence(&mut self, sequence: u64) -> Result<(), MapError> {
        let state = abi::State {
            sequence,
            ..self.state()
        };
        self.state.set(0, &state, 0)
    }

    /// Slots from here on have never been used.
    pub(crate) fn used_slots(&self) -> u32 {
        u32::try_from(self.state().slots).map_or(self.slots.len(), |used| used.min(self.slots.len()))
    }

    pub(crate) fn counter(&self, counter: Counter) -> u64 {
        let values = self.counters.get(&(counter as u32), 0);
        values.map_or(0, |values| values.iter().sum())
    }

    /// The number of first packets of an address family that have come back from the host's firewall.
    pub(crate) fn admitted_packets(&self, is_ipv6: bool) -> u64 {
        let values = self.admitted_packets.get(&u32::from(is_ipv6), 0);
        values.map_or(0, |values| values.iter().sum())
    }

    /// Runs operations on the flow table, and leaves each one's result in its `slot`.
    pub(crate) fn operate(&mut self, operations: &mut [Operation]) -> Result<(), LoadError> {
        for batch in operations.chunks_mut(OPERATIONS) {
            let frame = [&[0; ETHERNET_HEADER][..], bytemuck::cast_slice(batch)].concat();
            let result = self.run("control", &frame)?.frame;
            bytemuck::cast_slice_mut(batch).copy_from_slice(&result[ETHERNET_HEADER..]);
        }
        Ok(())
    }

    /// Reads a word of each cache line of a slot.
    #[inline]
    pub(crate) fn prefetch(&self, slot: u32) {
        if let Some((cell, timing)) = self.slots.get(slot).zip(self.timings.get(slot)) {
            let words = [&cell.flags, &cell.term, &timing.connect_us, &timing.is_tls];
            std::hint::black_box((cell.first_word(), words.map(|word| word.load(Relaxed))));
        }
    }

    /// Sends an Ethernet frame; the kernel fills in the MAC addresses.
    pub(crate) fn inject(&mut self, frame: &[u8], hop: Hop) {
        if let Err(error) = self.run("inject", &[frame, bytemuck::bytes_of(&hop)].concat()) {
            tracing::debug!(%error, "failed to send a packet");
        }
    }

    /// `BPF_PROG_TEST_RUN`
    pub(crate) fn run(&mut self, name: &'static str, frame: &[u8]) -> Result<TestRun, LoadError> {
        // A SYN cookie has options that its SYN may lack.
        let mut output = vec![0; frame.len() + MAX_TCP_OPTIONS];
        let result = program(&mut self.object, name)?.test_run(TestRunOptions {
            data_in: Some(frame),
            data_out: Some(&mut output),
            ..TestRunOptions::default()
        })?;
        output.truncate(result.data_size_out as usize);
        Ok(TestRun {
            action: result.return_value.cast_signed(),
            frame: output,
            duration: result.duration,
        })
    }
}

fn load_object(slots: u32) -> Result<Ebpf, LoadError> {
    let scaled = |entries: u32| if slots > 1 { entries } else { 1 };
    let mut object = EbpfLoader::new()
        .verifier_log_level(VerifierLogLevel::STATS)
        .map_max_entries("flows", slots)
        .map_max_entries("timings", slots)
        .map_max_entries("saved_syns", slots)
        .map_max_entries("dirty_slots", slots.div_ceil(DirtySlots::WORD))
        .map_max_entries("flow_index", 2 * slots)
        .map_max_entries("pins", slots)
        .map_max_entries("counts", slots)
        .map_max_entries("listeners", scaled(MAX_PORTS))
        .map_max_entries("endpoint_sources", scaled(u32::try_from(MAX_HOPS).unwrap_or(u32::MAX)))
        .map_max_entries("ban_scopes", scaled(MAX_PORTS))
        .map_max_entries("allowances", scaled(abi::MAX_TABLES))
        .map_max_entries("writer_leases", scaled(2 * abi::MAX_TABLES))
        .map_max_entries("usages", scaled(abi::MAX_TABLES))
        .map_max_entries("rates", scaled(RECENT))
        .map_max_entries("reserved_rates", scaled(RESERVED_RATES))
        .map_max_entries("last_segments", scaled(RECENT))
        .map_max_entries("path_mtus", scaled(RECENT))
        .map_max_entries("connection_ids", scaled(MAX_QUIC_FLOWS))
        .map_max_entries("recent_clients", scaled(abi::RECENT_CLIENTS))
        .map_max_entries("watched_sockets", scaled(RECENT / 4))
        .map_max_entries("fragments", FRAGMENTS)
        .map_max_entries("reserved_fragments", scaled(FRAGMENTS))
        .map_max_entries("held_fragments", scaled(HELD_FRAGMENTS))
        .load(OBJECT)
        .map_err(Box::new)?;
    for name in PROGRAMS {
        program(&mut object, name)?.load()?;
    }
    Ok(object)
}

fn program<'a>(object: &'a mut Ebpf, name: &'static str) -> Result<&'a mut SchedClassifier, LoadError> {
    Ok(object.program_mut(name).ok_or(LoadError::Missing(name))?.try_into()?)
}

impl Operation {
    pub(crate) fn on(code: Code, slot: u32) -> Operation {
        Operation::with(code, slot, Mapping::default())
    }

    pub(crate) fn with(code: Code, slot: u32, mapping: Mapping) -> Operation {
        let code = code as u32;
        Operation { code, slot, mapping }
    }
}
