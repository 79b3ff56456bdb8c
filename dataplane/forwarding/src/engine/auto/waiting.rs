//! The connections that wait for the decision of mode Auto. One that began in the proxy instead would not survive its node.
//!
//! The program passes their SYNs here (`bpf/proxied.h`), and they are repeated after the decision. A connection that begins in the proxy
//! anyway waits there, before it connects to its endpoint.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

use crate::abi::{self, Key, Tuple, UNDECIDED_KEY};
use crate::engine::services::Service;
use crate::engine::{Inputs, Program, now};
use crate::lifetime::SECOND;

/// With the tick that notices its end, a wait takes at most two seconds.
pub(in crate::engine) const LONGEST_WAIT: i64 = 17 * SECOND / 10;

/// Further SYNs are only dropped, and wait for their retransmission.
const MAX_WAITING: usize = 16_384;

/// The wait of all connections of one service. It starts with the first of them, since routers may send none for a long time.
#[derive(Debug)]
pub(crate) struct Wait(AtomicI64);

impl Default for Wait {
    fn default() -> Wait {
        Wait(AtomicI64::new(i64::MAX))
    }
}

impl Wait {
    /// Returns whether a connection should wait.
    pub(crate) fn join(&self, now: i64) -> bool {
        now < self.0.fetch_min(now + LONGEST_WAIT, Relaxed)
    }

    pub(in crate::engine) fn is_over(&self, now: i64) -> bool {
        now >= self.0.load(Relaxed)
    }
}

/// The latest SYN of each client.
#[derive(Default)]
pub(in crate::engine) struct WaitingSyns(BTreeMap<Tuple, abi::Event>);

impl WaitingSyns {
    pub(in crate::engine) fn add(&mut self, inputs: &Inputs, syn: &abi::Event) {
        if let Some(wait) = inputs.wait_of(&syn.tuple) {
            wait.join(now());
        }
        if self.0.len() < MAX_WAITING {
            self.0.insert(syn.tuple, *syn);
        }
    }

    /// Repeats the SYNs whose wait is over. The program must have the current modes.
    pub(in crate::engine) fn release(&mut self, program: &mut Program, inputs: &Inputs) {
        self.0.retain(|client, syn| {
            let waits = inputs.wait_of(client).is_some();
            if !waits {
                program.repeat_syn(syn);
            }
            waits
        });
    }
}

impl Inputs {
    fn wait_of(&self, client: &Tuple) -> Option<&Wait> {
        Some(self.auto.undecided.get(&self.service(client)?.auto_key())?)
    }

    /// The services whose SYNs the program holds.
    pub(in crate::engine) fn undecided(&self) -> impl Iterator<Item = &Service> {
        let services = self.forwardable().map(|(service, _)| service);
        services.filter(|service| {
            !service.starts_in_proxy
                && self.auto.undecided.contains_key(&service.auto_key())
                && !self.unbound.contains(&service.names.socket)
        })
    }

    /// Their keys in the program's map of listeners.
    pub(in crate::engine) fn undecided_keys(&self) -> impl Iterator<Item = Key> {
        self.undecided().flat_map(|service| {
            let ports = service.ports();
            ports.map(|port| Key::new(SocketAddr::new(service.address, port), UNDECIDED_KEY))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_starts_with_the_first_connection_and_ends_for_all() {
        let wait = Wait::default();
        assert!(!wait.is_over(100 * SECOND));
        assert!(wait.join(100 * SECOND) && wait.join(101 * SECOND));
        assert!(!wait.is_over(101 * SECOND) && wait.is_over(102 * SECOND));
        assert!(!wait.join(102 * SECOND));
    }
}
