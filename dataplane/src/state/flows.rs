//! UDP flow state that the workers share.
//!
//! `SO_REUSEPORT` hashing decides which worker owns a flow, and is stable while the socket group is unchanged. A worker
//! that still receives another's datagram looks up the owner in the [`directory`] and hands it over.

pub(crate) mod counts;
pub(crate) mod directory;
pub(crate) mod migration;
pub(crate) mod ports;
pub(crate) mod replicas;

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::AtomicU64;

use guideway_maglev::Seed;

use crate::state::flows::counts::Registry;
use crate::state::flows::directory::Directory;
use crate::state::flows::migration::MigrationQueue;
use crate::state::flows::ports::Ports;

/// Shared UDP state. Touched when a flow opens or closes, never per datagram.
#[derive(Debug)]
pub(crate) struct Udp {
    /// The key of the flow hash. It is secret against hash flooding, and local to the process since nothing else
    /// depends on it.
    pub(crate) seed: Seed,
    /// Active flows of all workers; they are counted as sessions too.
    pub(crate) flows: AtomicU64,
    pub(crate) directory: Directory,
    pub(crate) registry: Registry,
    pub(crate) ports: Ports,
    /// One for each worker.
    pub(crate) migration_queues: Vec<MigrationQueue>,
}

impl Udp {
    pub(crate) fn new(threads: usize) -> Udp {
        Udp {
            seed: random_seed(),
            flows: AtomicU64::new(0),
            directory: Directory::default(),
            registry: Registry::default(),
            ports: Ports::of_this_machine(),
            migration_queues: (0..threads).map(|_| MigrationQueue::new()).collect(),
        }
    }
}

fn random_seed() -> Seed {
    let mut seed = [0; 16];
    for (number, half) in seed.as_chunks_mut().0.iter_mut().enumerate() {
        *half = RandomState::new().hash_one(number).to_ne_bytes();
    }
    Seed(seed)
}
