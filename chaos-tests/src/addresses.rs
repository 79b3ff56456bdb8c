//! Loopback addresses that belong to one test at a time.

use std::collections::BTreeSet;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use crate::random::Random;
use crate::wait;

/// A /24 reserved for one test: a block of 127.0.0.0/8, or a network in the test's own namespaces.
///
/// Nodes take .1 and up, endpoints .100 and up, clients .200 and up.
#[derive(Debug)]
pub struct Addresses {
    network: [u8; 3],
    /// Allocated ports, which the kernel does not reserve until something binds them.
    allocated: Arc<Mutex<BTreeSet<u16>>>,
    /// The lock on the block: a socket on .254, which the kernel releases even after a crash. `None` in a private
    /// network.
    claim: Option<UdpSocket>,
}

/// The address in each block that only its lock and its probes bind.
const RESERVED_HOST: u8 = 254;

/// Arbitrary, because no test uses the lock's address.
const CLAIM_PORT: u16 = 19_999;

/// The ports allocated on loopback. They are below the ephemeral range, so a socket that binds port 0 cannot get one that is
/// allocated and unbound, or that a test expects to be closed.
const LOOPBACK_PORTS: Range<u16> = 21_000..30_000;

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
            if let Ok(addresses) = Addresses::try_claim([127, second, third]) {
                return addresses;
            }
        }
        panic!("no free block of loopback addresses after 1000 attempts");
    }

    /// Waits for the block that recorded data names, and claims it.
    pub fn claim_block(network: [u8; 3]) -> Addresses {
        wait::until("the block of addresses", || {
            Addresses::try_claim(network).map_err(|error| error.to_string())
        })
    }

    fn try_claim(network: [u8; 3]) -> io::Result<Addresses> {
        let [first, second, third] = network;
        let claim = UdpSocket::bind((Ipv4Addr::new(first, second, third, RESERVED_HOST), CLAIM_PORT))?;
        Ok(Addresses {
            network,
            allocated: Arc::default(),
            claim: Some(claim),
        })
    }

    /// Claims a block that allocates none of this one's ports.
    pub(crate) fn claim_another(&self) -> Addresses {
        Addresses {
            allocated: Arc::clone(&self.allocated),
            ..Addresses::claim()
        }
    }

    /// Uses a private network, in which every port is free.
    pub fn alone(network: [u8; 3]) -> Addresses {
        Addresses {
            network,
            allocated: Arc::default(),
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

    /// Allocates a port that is free for TCP and UDP on the addresses of nodes, endpoints and clients. Never returns the same
    /// port twice.
    pub fn free_port(&self) -> u16 {
        let mut allocated = self.allocated.lock().unwrap_or_else(PoisonError::into_inner);
        if self.claim.is_none() {
            let port = allocated.last().map_or(FIRST_PRIVATE_PORT, |last| last + 1);
            allocated.insert(port);
            return port;
        }
        let mut random = Random::new(RandomState::new().hash_one(self.network));
        for _ in 0..100 {
            let offset = u16::try_from(random.below(LOOPBACK_PORTS.len())).expect("it is within the range");
            let port = LOOPBACK_PORTS.start + offset;
            if !allocated.contains(&port) && self.is_free(port) {
                allocated.insert(port);
                return port;
            }
        }
        panic!("no port is free on {}/24", self.host(0));
    }

    /// Whether the host's wildcard sockets leave this port free on the block.
    ///
    /// The probe binds an address that no test uses. If another thread starts a process meanwhile, the child holds a copy of the
    /// probing socket until its `exec`, so the port can still be in use on that address when this returns.
    pub fn is_free(&self, port: u16) -> bool {
        let probe = (self.host(RESERVED_HOST), port);
        TcpListener::bind(probe).is_ok() && UdpSocket::bind(probe).is_ok()
    }

    /// The address that ends in this byte.
    pub fn host(&self, last: u8) -> Ipv4Addr {
        let [a, b, c] = self.network;
        Ipv4Addr::new(a, b, c, last)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_port_can_be_bound_at_once_while_other_threads_start_processes() {
        let addresses = Addresses::claim();
        let start_processes = || (0..100).for_each(|_| assert!(Command::new("true").status().unwrap().success()));
        std::thread::scope(|scope| {
            scope.spawn(start_processes);
            scope.spawn(start_processes);
            for _ in 0..4000 {
                let address = (addresses.base(), addresses.free_port());
                TcpListener::bind(address).unwrap();
                UdpSocket::bind(address).unwrap();
            }
        });
    }

    #[test]
    fn a_port_of_a_wildcard_socket_is_not_free() {
        let addresses = Addresses::claim();
        let tcp = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let udp = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        for taken in [tcp.local_addr(), udp.local_addr()] {
            assert!(!addresses.is_free(taken.unwrap().port()));
        }
    }
}
