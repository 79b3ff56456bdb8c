//! The lease thread: adds, renews and removes addresses, and scans the machine's interfaces.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use guideway_netlink::ANCHOR;

use super::{Kernel, Lease, Shared};
use crate::core::RENEWAL;
use crate::host::netlink::Netlink;
use crate::host::{Host, system_problem};

/// How long an address that could not be added is left to other nodes.
const RETRY: Duration = Duration::from_secs(5);

/// Most neighbours of one interface that are offered as witnesses.
const WITNESSES: usize = 16;

struct Leases {
    may_lease: Arc<dyn Fn() -> bool + Send + Sync>,
    netlink: Option<Netlink>,
    kernel: Kernel,
    /// The interfaces that pools name.
    named: BTreeSet<String>,
    failed_at: BTreeMap<IpAddr, Instant>,
    /// The interfaces with an IPv4 address of their own, from which the anchor has been removed.
    unanchored: BTreeSet<u32>,
    /// Installed leases that this round has not renewed yet.
    due: BTreeSet<Lease>,
}

pub(super) fn run(shared: &Shared, may_lease: Arc<dyn Fn() -> bool + Send + Sync>) {
    let mut leases = Leases {
        may_lease,
        netlink: None,
        kernel: Kernel::clone(&shared.mailbox().kernel),
        named: BTreeSet::new(),
        failed_at: BTreeMap::new(),
        unanchored: BTreeSet::new(),
        due: BTreeSet::new(),
    };
    let mut next_round = Instant::now();
    loop {
        let mut mailbox = shared.mailbox();
        while !mailbox.stopping && !leases.has_work(&mailbox.wanted) {
            let pause = next_round.saturating_duration_since(Instant::now());
            mailbox = if mailbox.settings.addresses.is_empty() {
                shared.wake_leases.wait(mailbox).unwrap_or_else(PoisonError::into_inner)
            } else if pause.is_zero() {
                break;
            } else {
                shared
                    .wake_leases
                    .wait_timeout(mailbox, pause)
                    .unwrap_or_else(PoisonError::into_inner)
                    .0
            };
        }
        if mailbox.detached {
            return;
        }
        let (wanted, stopping) = (mailbox.wanted.clone(), mailbox.stopping);
        drop(mailbox);
        if stopping {
            leases.apply(&BTreeMap::new());
            let _stays = leases.netlink.is_some_and(|netlink| netlink.remove_anchors().is_err());
            return;
        }
        if Instant::now() >= next_round {
            next_round = Instant::now() + RENEWAL;
            let needs_witnesses = std::mem::take(&mut shared.mailbox().needs_witnesses);
            let addresses = Arc::clone(&shared.mailbox().settings.addresses);
            leases.named = addresses
                .iter()
                .filter_map(|(assignment, _)| assignment.interface.clone())
                .collect();
            leases.begin_round(needs_witnesses);
        }
        leases.apply(&wanted);
        let mut mailbox = shared.mailbox();
        if *mailbox.kernel != leases.kernel {
            mailbox.kernel = Arc::new(leases.kernel.clone());
            shared.wake_heartbeats();
        }
    }
}

impl Leases {
    fn has_work(&self, wanted: &BTreeMap<Lease, Option<Instant>>) -> bool {
        self.kernel.installed.iter().any(|lease| !wanted.contains_key(lease))
            || wanted.iter().any(|(lease, until)| self.needs_lease(lease, *until))
    }

    fn needs_lease(&self, lease: &Lease, until: Option<Instant>) -> bool {
        let is_due = self.due.contains(lease) || !self.kernel.installed.contains(lease);
        is_due
            && self.may_touch(lease.1)
            && !self.failed_at.contains_key(&lease.1)
            && until.is_some_and(|until| Instant::now() < until)
            && (self.may_lease)()
    }

    fn may_touch(&self, address: IpAddr) -> bool {
        matches!(&self.kernel.host, Some(Ok(host)) if !host.has_configured(address))
    }

    fn begin_round(&mut self, needs_witnesses: bool) {
        self.due.clone_from(&self.kernel.installed);
        self.failed_at.retain(|_, at| at.elapsed() < RETRY);
        self.kernel
            .failed
            .retain(|address, _| self.failed_at.contains_key(address));
        match self.scan(needs_witnesses) {
            Ok(host) => self.kernel.host = Some(Ok(host)),
            // The last scan stands: a moment without file descriptors must not cost the node its addresses.
            Err(_) if matches!(self.kernel.host, Some(Ok(_))) => {}
            Err(error) => self.kernel.host = Some(Err(system_problem("list the network interfaces", &error))),
        }
    }

    fn scan(&mut self, needs_witnesses: bool) -> io::Result<Host> {
        let netlink = match &mut self.netlink {
            Some(netlink) => netlink,
            none => none.insert(Netlink::open()?),
        };
        let host = Host::scan(netlink, &self.named)?;
        // An interface may have lost its own address only for a moment, as with `ifdown` and `ifup`.
        let with_ipv4 = BTreeSet::from_iter(
            host.addresses
                .iter()
                .filter(|own| own.address.is_ipv4())
                .map(|own| own.interface),
        );
        for interface in with_ipv4.difference(&self.unanchored) {
            let _had_none = netlink.release(*interface, ANCHOR.into()).is_err();
        }
        self.unanchored = with_ipv4;
        if needs_witnesses {
            let mut witnesses = netlink.ipv4_neighbours(WITNESSES)?;
            if let Some(IpAddr::V4(gateway)) = netlink.gateway(true) {
                let subnets = host.addresses.iter().filter(|own| own.subnet_contains(gateway.into()));
                witnesses.splice(0..0, subnets.map(|own| (own.interface, gateway)));
            }
            self.kernel.witnesses = witnesses;
        }
        Ok(host)
    }

    fn apply(&mut self, wanted: &BTreeMap<Lease, Option<Instant>>) {
        let Some(netlink) = &self.netlink else { return };
        let mut anchored = BTreeSet::new();
        for lease @ &(interface, address) in wanted.keys() {
            // The kernel's renewal would add an expired address again, so the time is checked right before each one.
            if !self.needs_lease(lease, wanted[lease]) {
                continue;
            }
            self.due.remove(lease);
            let is_bare = matches!(&self.kernel.host, Some(Ok(host)) if address.is_ipv4() && !host.has_ipv4(interface));
            let result = if is_bare && anchored.insert(interface) {
                netlink.anchor(interface)
            } else {
                Ok(())
            };
            if let Err(error) = result.and_then(|()| netlink.lease(interface, address)) {
                self.kernel.installed.remove(lease);
                self.kernel
                    .failed
                    .insert(address, system_problem("add the address", &error));
                self.failed_at.insert(address, Instant::now());
            } else {
                self.kernel.installed.insert(*lease);
            }
        }
        let unwanted = self.kernel.installed.iter().filter(|lease| !wanted.contains_key(lease));
        for (interface, address) in unwanted.copied().collect::<Vec<Lease>>() {
            // An address that cannot be removed is gone already, or expires.
            let _expires = self.may_touch(address) && netlink.release(interface, address).is_err();
            self.kernel.installed.remove(&(interface, address));
        }
    }
}
