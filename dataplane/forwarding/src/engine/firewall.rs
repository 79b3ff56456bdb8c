//! The node's own nftables tables, by which the first packets of mode Auto come back from the host's firewall (`bpf/firewall.h`).
//!
//! Where packets cannot come back, Auto proxies. A listener without a proxy then refuses its clients.

mod losses;

use std::collections::BTreeMap;
use std::io;

use guideway_netlink::{CopyRule, CopyTable};

use self::losses::Losses;
use super::services::Service;
use super::{Inputs, now};
use crate::abi::{FROM_FIREWALL, PACKET_FORMS, TO_FIREWALL};
use crate::kernel::Kernel;
use crate::lifetime::SECOND;

/// The time until the next attempt to create a table.
const RETRY: i64 = 10 * SECOND;

/// The tables of the address families in use, by whether the family is IPv6.
#[derive(Default)]
pub(super) struct Firewall(BTreeMap<bool, Table>);

enum Table {
    Created(CopyTable, Losses),
    Failed { error: io::Error, retry_at: i64 },
}

impl Table {
    fn create(is_ipv6: bool) -> Table {
        let rules = Vec::from_iter((0..PACKET_FORMS).map(|form| CopyRule {
            taken: TO_FIREWALL | form,
            copied: FROM_FIREWALL | form,
        }));
        match CopyTable::create(is_ipv6, &rules) {
            Ok(table) => Table::Created(table, Losses::default()),
            Err(error) => {
                let retry_at = now() + RETRY;
                Table::Failed { error, retry_at }
            }
        }
    }

    fn works(&self) -> bool {
        matches!(self, Table::Created(_, losses) if !losses.is_losing())
    }
}

impl Firewall {
    /// Compares the tables' counts with the program's, and creates the tables that have failed. Returns whether one has begun or ceased to
    /// work.
    pub(super) fn check(&mut self, kernel: &Kernel) -> bool {
        let mut has_changed = false;
        for (is_ipv6, table) in &mut self.0 {
            let worked = table.works();
            match table {
                Table::Created(table, losses) => {
                    let arrived_before = kernel.admitted_packets(*is_ipv6);
                    if let Ok(copied) = table.copies() {
                        losses.observe(copied, arrived_before..=kernel.admitted_packets(*is_ipv6), now());
                    }
                }
                Table::Failed { retry_at, .. } if now() >= *retry_at => *table = Table::create(*is_ipv6),
                Table::Failed { .. } => {}
            }
            has_changed |= table.works() != worked;
        }
        has_changed
    }

    /// A new program counts from zero.
    pub(super) fn restart_counts(&mut self) {
        for table in self.0.values_mut() {
            if let Table::Created(_, losses) = table {
                losses.forget_counts();
            }
        }
    }
}

impl Service {
    /// Whether the program passes its first packets through the firewall. The proxy's own connections pass it anyway.
    pub(super) fn is_behind_firewall(&self) -> bool {
        self.asks_for_auto && !self.starts_in_proxy
    }
}

impl Inputs {
    /// Creates the tables that the services need, and removes the others.
    pub(super) fn update_firewall(&mut self) {
        for is_ipv6 in [false, true] {
            let is_needed = self
                .forwardable()
                .any(|(service, _)| service.address.is_ipv6() == is_ipv6 && service.is_behind_firewall());
            if is_needed {
                (self.firewall.0.entry(is_ipv6)).or_insert_with(|| Table::create(is_ipv6));
            } else {
                self.firewall.0.remove(&is_ipv6);
            }
        }
    }

    /// Why a service's first packets would not come back from the firewall, with the remedy.
    pub(super) fn firewall_problem(&self, service: &Service) -> Option<String> {
        if !service.is_behind_firewall() {
            return None;
        }
        match self.firewall.0.get(&service.address.is_ipv6())? {
            Table::Created(_, losses) if losses.is_losing() => Some(
                "the node's firewall drops output to loopback, by which admitted packets reach the kernel's forwarding; accept it, as \
                 with `oif lo accept` in nftables' output chain or `iptables -I OUTPUT -o lo -j ACCEPT`"
                    .to_owned(),
            ),
            Table::Created(..) => None,
            Table::Failed { error, .. } => Some(format!(
                "forwarded packets could not pass the node's firewall, because the node cannot create its nftables table ({error}); load \
                 the kernel modules nf_tables, nft_dup_ipv4 and nft_dup_ipv6, or set forwarding.mode to NAT to bypass the firewall"
            )),
        }
    }

    /// Whether a listener without a proxy must refuse its clients, because their packets would not come back from the firewall.
    pub(super) fn is_firewalled(&self, service: &Service) -> bool {
        !service.is_auto && self.firewall_problem(service).is_some()
    }
}
