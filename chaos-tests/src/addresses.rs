//! Loopback addresses that belong to one test at a time.

use std::collections::BTreeSet;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::{Mutex, PoisonError};

/// A /24 reserved for one test: a block of 127.0.0.0/8, or a network in the test's own namespaces.
///
/// Nodes take .1 and up, endpoints .100 and up, clients .200 and up.
#[derive(Debug)]
pub struct Addresses {
    network: [u8; 3],
    /// Allocated ports, which the kernel does not reserve until something binds them.
    allocated: Mutex<BTreeSet<u16>>,
    /// The lock on the block: a socket on .254, which the kernel releases even after a crash. `None` in a private
    /// network.
    claim: Option<UdpSocket>,
}

/// Arbitrary, because only locks use .254.
const CLAIM_PORT: u16 = 19_999;

/// The first port allocated in a private network; below the ephemeral range.
const FIRST_PRIVATE_PORT: u16 = 10_000;

impl Addresses {
    /// Claims a block.
    pub fn claim() -> Addresses {
        let start = RandomState::new().hash_one(std::process::id());
        for attempt in 0..1000 {
            let [second, third, ..] = start.wrapping_add(attempt * 251).to_le_bytes();
            // Users and distributions use the low blocks.
            if second < 64 {
                continue;
            }
            let claim = SocketAddr::from((Ipv4Addr::new(127, second, third, 254), CLAIM_PORT));
            if let Ok(claim) = UdpSocket::bind(claim) {
                return Addresses {
                    network: [127, second, third],
                    allocated: Mutex::default(),
                    claim: Some(claim),
                };
            }
        }
        panic!("no free block of loopback addresses after 1000 attempts");
    }

    /// Uses a private network, in which every port is free.
    pub fn alone(network: [u8; 3]) -> Addresses {
        Addresses {
            network,
            allocated: Mutex::default(),
            claim: None,
        }
    }

    /// The first node's address; the others follow it.
    pub fn base(&self) -> Ipv4Addr {
        self.host(1)
    }

    /// The address of endpoint `number`, from 0.
    pub fn endpoint(&self, number: u8) -> Ipv4Addr {
        assert!(number < 100, "endpoints have 100 addresses");
        self.host(100 + number)
    }

    /// The source address of client `number`, from 0.
    pub fn client(&self, number: u8) -> Ipv4Addr {
        assert!(number < 50, "clients have 50 addresses");
        self.host(200 + number)
    }

    /// Allocates a port that is free on all `addresses`. Never returns the same port twice.
    pub fn free_port(&self, addresses: &[IpAddr]) -> u16 {
        if self.claim.is_none() {
            let mut allocated = self.allocated.lock().unwrap_or_else(PoisonError::into_inner);
            let port = allocated.last().map_or(FIRST_PRIVATE_PORT, |last| last + 1);
            allocated.insert(port);
            return port;
        }
        for _ in 0..100 {
            let first = TcpListener::bind((addresses[0], 0)).expect("a loopback address has free ports");
            let port = first.local_addr().expect("a bound socket has an address").port();
            let rest: Result<Vec<TcpListener>, _> = addresses[1..]
                .iter()
                .map(|address| TcpListener::bind((*address, port)))
                .collect();
            let mut allocated = self.allocated.lock().unwrap_or_else(PoisonError::into_inner);
            if rest.is_ok() && allocated.insert(port) {
                return port;
            }
        }
        panic!("no port is free on all of {addresses:?}");
    }

    fn host(&self, last: u8) -> Ipv4Addr {
        let [a, b, c] = self.network;
        Ipv4Addr::new(a, b, c, last)
    }
}
