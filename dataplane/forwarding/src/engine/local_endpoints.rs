//! NAT to endpoints on the nodes themselves (`bpf/local.h`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use aya::maps::MapError;

use super::{EndpointProbes, Inputs, Program};
use crate::abi::{self, MAX_SOURCES};
use crate::stream::Status;

impl Program {
    /// Tells the program the node's own addresses that are endpoints, and routes its packets for them.
    pub(super) fn program_local_endpoints(&mut self) -> Result<(), MapError> {
        let wanted: BTreeSet<IpAddr> = self.routes.local_endpoints().collect();
        if wanted == self.local_delivery.endpoints {
            return Ok(());
        }
        for (index, is_ipv4) in [(0, true), (1, false)] {
            let mut list = abi::Sources::default();
            let family = wanted.iter().filter(|address| address.is_ipv4() == is_ipv4);
            for (place, address) in family.take(MAX_SOURCES).enumerate() {
                list.addresses[place] = abi::address(*address);
                list.count += 1;
            }
            self.kernel.local_endpoints.set(index, &list, 0)?;
        }
        self.local_delivery.set_endpoints(&self.routes.netlink, wanted);
        Ok(())
    }
}

impl EndpointProbes {
    /// The results of the probes that only this node can send, for its peers.
    pub(super) fn local_probe_results(&self, program: &Program) -> BTreeMap<SocketAddr, bool> {
        let mut results = BTreeMap::new();
        for (endpoint, has_answered) in self.results() {
            if program.local_delivery.endpoints.contains(&endpoint.ip()) {
                *results.entry(endpoint).or_insert(true) &= has_answered;
            }
        }
        results
    }
}

impl Inputs {
    /// The peer that has an endpoint and also holds a source address, as with BGP. An answer to that address never leaves it.
    pub(super) fn host_with_source(&self, endpoint: SocketAddr, source: IpAddr) -> Option<&Status> {
        self.connected().map(|(_, status)| status).find(|peer| {
            peer.held.contains(&source)
                && (peer.addresses.contains(&endpoint.ip()) || peer.local_endpoints.contains_key(&endpoint))
        })
    }
}
