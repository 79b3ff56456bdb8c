//! A fixture for pin tests: one UDP listener with reflecting servers.

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use guideway_dataplane::Config;
use guideway_plan::node::SocketKey;
use guideway_plan::pin::PinKey;
use guideway_plan::plan::{Affinity, AffinityKind, Entry, Pool, Replication};

use crate::bed::TestBed;
use crate::bed::datagrams::{Reflection, Server, UdpPort, client, mirror};
use crate::bed::plans::{Phases, SEED, Share};

/// The data plane, its listener and its servers.
pub(crate) struct Fixture {
    pub(crate) bed: TestBed,
    pub(crate) udp_port: UdpPort,
    /// The servers' weights, in order.
    pub(crate) shares: Vec<Share>,
    servers: Vec<Server>,
}

impl Fixture {
    /// With so many servers, and no plan yet.
    pub(crate) fn new(config: Config, servers: usize) -> Fixture {
        let servers: Vec<Server> = (0..servers).map(|_| Server::reflecting()).collect();
        Fixture {
            bed: TestBed::start(config),
            udp_port: UdpPort::reserve(),
            shares: servers.iter().map(Server::share).collect(),
            servers,
        }
    }

    /// A pool whose active table has the first servers.
    pub(crate) fn first(&self, servers: usize) -> Phases<'_> {
        Phases {
            active: &self.shares[..servers],
            ..Phases::default()
        }
    }

    pub(crate) fn server(&self, number: usize) -> SocketAddr {
        self.servers[number].address()
    }

    pub(crate) fn other(&self, than: SocketAddr) -> SocketAddr {
        let mut all = self.servers.iter().map(Server::address);
        all.find(|other| *other != than).expect("another")
    }

    /// Activates the first plan and waits until it listens.
    pub(crate) fn begin(&self, phases: &Phases<'_>) {
        self.activate(phases, 1);
        self.bed.wait_bound();
    }

    pub(crate) fn activate(&self, phases: &Phases<'_>, generation: u64) {
        self.bed.activate(phases.plan(generation, self.udp_port.key()));
    }

    pub(crate) fn prepare(&self, phases: &Phases<'_>, generation: u64) {
        self.bed.prepare(phases.plan(generation, self.udp_port.key()));
    }

    /// The endpoint and source address of a client's flow.
    pub(crate) fn probe(&self, client: &UdpSocket) -> Reflection {
        mirror(client, self.udp_port.address())
    }

    /// Opens flows from new clients, and returns their endpoints and source addresses.
    pub(crate) fn open(&self, count: usize) -> (Vec<UdpSocket>, Vec<Reflection>) {
        let clients: Vec<UdpSocket> = (0..count).map(|_| client()).collect();
        let met = clients.iter().map(|client| self.probe(client)).collect();
        (clients, met)
    }

    /// Asserts that no flow has moved.
    pub(crate) fn assert_stay(&self, clients: &[UdpSocket], met: &[Reflection]) {
        for (client, met) in clients.iter().zip(met) {
            assert_eq!(self.probe(client), *met);
        }
    }

    /// Where the active table of a pool sends a client.
    pub(crate) fn by_table(&self, pool: &Pool, client: &UdpSocket) -> SocketAddr {
        by_table(pool, self.udp_port.key(), name(client))
    }

    /// The pin key of a client's flow.
    pub(crate) fn key(&self, pool: &Pool, client: &UdpSocket) -> PinKey {
        key(pool, self.udp_port.key(), name(client))
    }
}

/// Where the active table sends a client.
pub(crate) fn by_table(pool: &Pool, socket: SocketKey, client: SocketAddr) -> SocketAddr {
    let hash = pool.flow_key(socket, client).hash(SEED);
    let entry = pool.table.choose(hash).expect("an endpoint");
    match &pool.entries[usize::from(entry)] {
        Entry::Endpoint { address, .. } => *address,
        Entry::Reject { .. } => panic!("an endpoint"),
    }
}

pub(crate) fn client_ip(timeout: Duration) -> Affinity {
    Affinity {
        kind: AffinityKind::ClientIp {
            v4_prefix: 32,
            v6_prefix: 64,
            timeout,
        },
        replication: Replication::OnChange,
    }
}

pub(crate) fn key(pool: &Pool, socket: SocketKey, client: SocketAddr) -> PinKey {
    pool.pin_key(pool.flow_key(socket, client))
}

pub(crate) fn name(client: &UdpSocket) -> SocketAddr {
    client.local_addr().expect("address")
}

/// The keys of all desired pins.
pub(crate) fn needs(bed: &TestBed) -> BTreeSet<PinKey> {
    bed.plane.pin_needs().into_iter().map(|(key, _)| key).collect()
}
