//! The heartbeat thread: assigns addresses to links, drives their cores, and tells the lease thread what to hold.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_plan::floating::{AddressProblem, AddressReport, Assignment, MoveReason, Ownership, ProblemKind, Yield};
use guideway_plan::values::Announce;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::link::Link;
use super::routed::RoutedLink;
use super::upgrade::{Handover, HandoverState, LinkState, monotonic};
use super::{Config, Kernel, Lease, Listening, Peers, Settings, Shared, View};
use crate::core::{LEASE, Mac, Segment};
use crate::host::{Host, Interface, LOOPBACK, missing_capabilities, problem};
use crate::metrics::Metrics;

/// How often sockets that could not be opened are tried again.
const RETRY: Duration = Duration::from_secs(1);

/// The shortest time between two rounds that packets alone cause, so that a flood of packets does not cost a round each.
const QUIET: Duration = Duration::from_millis(1);

/// How long an inherited address counts as bound, while the new process has not reported its listeners.
const INHERITED_LISTENERS: Duration = Duration::from_secs(5);

/// Interface index, and whether the family is IPv4.
type LinkKey = (u32, bool);

/// The key of the routed link, whose addresses of both families are on loopback.
const ROUTED: LinkKey = (LOOPBACK, true);

/// The addresses of each link, with whether the node is able to serve them.
type Placed = BTreeMap<LinkKey, Vec<(Assignment, bool)>>;

pub(super) struct Heartbeats {
    config: Config,
    shared: Arc<Shared>,
    metrics: Metrics,
    origin: Instant,
    settings: Settings,
    kernel: Arc<Kernel>,
    impaired: Arc<BTreeMap<IpAddr, Yield>>,
    peer_addresses: Arc<BTreeSet<IpAddr>>,
    has_leader: Option<bool>,
    own_macs: Vec<Mac>,
    links: BTreeMap<LinkKey, Link>,
    /// While there are BGP addresses, or addresses with a hook.
    routed: Option<RoutedLink>,
    /// The BGP addresses that the node is able to serve.
    bgp: BTreeSet<IpAddr>,
    problems: BTreeMap<IpAddr, AddressProblem>,
    /// The addresses that have no problem, but that the node is not ready to take.
    awaited: BTreeSet<IpAddr>,
    placed: Duration,
    view: View,
    /// From the old process, until the interfaces are scanned. Meanwhile its leases and its view stand.
    inherited: Option<Handover>,
    /// The addresses that the old process listened on, and until when that counts.
    inherited_listeners: (BTreeSet<IpAddr>, Duration),
}

impl Heartbeats {
    pub(super) fn new(
        config: Config,
        shared: Arc<Shared>,
        metrics: Metrics,
        inherited: Option<Handover>,
    ) -> Heartbeats {
        let origin = inherited.as_ref().map_or_else(Instant::now, Handover::origin);
        let view = inherited.as_ref().map(Handover::view).unwrap_or_default();
        let listening = inherited.as_ref().map(|handover| handover.state.listening.clone());
        metrics.observe(config.identity.0, &view, &view);
        Heartbeats {
            config,
            shared,
            metrics,
            origin,
            settings: Settings::default(),
            kernel: Arc::default(),
            impaired: Arc::default(),
            peer_addresses: Arc::default(),
            has_leader: None,
            own_macs: Vec::new(),
            links: BTreeMap::new(),
            routed: None,
            bgp: BTreeSet::new(),
            problems: BTreeMap::new(),
            awaited: BTreeSet::new(),
            placed: Duration::ZERO,
            view,
            inherited,
            inherited_listeners: (listening.unwrap_or_default(), origin.elapsed() + INHERITED_LISTENERS),
        }
    }

    pub(super) fn run(mut self, publish: &dyn Fn(View)) {
        let mut previous = Duration::ZERO;
        while self.read_mailbox() {
            let now = self.origin.elapsed();
            let (has_leader, mut needs_witnesses) = (self.has_leader == Some(true), false);
            for link in self.links.values_mut() {
                link.receive(&self.config, &self.own_macs, &mut self.routed, &self.metrics, now);
                needs_witnesses |= link.step(has_leader, &self.config, &self.metrics, now);
            }
            if let Some(routed) = &mut self.routed {
                routed.receive(&self.config, &self.metrics, now);
                routed.step(&self.settings.hooks.peers, has_leader, &self.config, &self.metrics, now);
            }
            if self.inherited.is_none() {
                self.write_mailbox(needs_witnesses);
                let view = self.view();
                if view != self.view {
                    self.metrics.observe(self.config.identity.0, &self.view, &view);
                    self.view = view.clone();
                    publish(view);
                }
            }
            let export = self.shared.mailbox().export.take();
            if let Some(reply) = export {
                // It fails only when the upgrade has been given up.
                reply.try_send(self.export()).ok();
            }
            // A lone round needs no pause, which would cost a second wake-up.
            let is_busy = now < std::mem::replace(&mut previous, now) + 2 * QUIET;
            self.wait(is_busy.then_some(now + QUIET));
        }
    }

    /// Returns whether to go on.
    fn read_mailbox(&mut self) -> bool {
        let mut mailbox = self.shared.mailbox();
        if mailbox.stopping {
            return false;
        }
        if let Some(key) = mailbox.key.take() {
            self.config.key = key;
        }
        let is_same = Arc::ptr_eq(&self.settings.addresses, &mailbox.settings.addresses)
            && Arc::ptr_eq(&self.settings.hooks, &mailbox.settings.hooks)
            && Arc::ptr_eq(&self.kernel, &mailbox.kernel)
            && Arc::ptr_eq(&self.impaired, &mailbox.impaired);
        (self.impaired, self.peer_addresses) = (Arc::clone(&mailbox.impaired), Arc::clone(&mailbox.peer_addresses));
        self.settings.clone_from(&mailbox.settings);
        (self.kernel, self.has_leader) = (Arc::clone(&mailbox.kernel), mailbox.has_leader);
        let hook_results = std::mem::take(&mut mailbox.hook_results);
        drop(mailbox);
        let now = self.origin.elapsed();
        if !is_same || now >= self.placed + RETRY {
            self.placed = now;
            self.place_addresses(now);
        }
        if self.kernel.host.is_some()
            && let Some(handover) = self.inherited.take()
        {
            self.restore(handover, now);
        }
        let on_links = self.settings.membership.without(&self.settings.hooks.witnesses);
        let links = self.links.values_mut().map(|link| (&mut link.core, &on_links));
        let routed = (self.routed.iter_mut()).map(|routed| (&mut routed.core, &self.settings.membership));
        for (core, membership) in links.chain(routed) {
            core.set_membership(membership);
            core.set_leader_lost(self.has_leader == Some(false));
        }
        if let Some(routed) = &mut self.routed {
            for (address, (call, result)) in hook_results {
                routed.core.finish_hook(address, &call, result, now);
            }
        }
        true
    }

    /// Every core, with the index of the interface that its addresses go on.
    fn cores(&self) -> impl Iterator<Item = (u32, &Segment)> {
        let links = self.links.iter().map(|((index, _), link)| (*index, &link.core));
        links.chain(self.routed.iter().map(|routed| (LOOPBACK, &routed.core)))
    }

    fn export(&self) -> io::Result<Handover> {
        let (mut links, mut sockets) = (Vec::new(), Vec::new());
        for (key, link) in &self.links {
            let socket = link.export_socket()?;
            links.push(LinkState {
                key: *key,
                has_socket: socket.is_some(),
                core: link.core.snapshot(),
            });
            sockets.extend(socket);
        }
        links.extend(self.routed.iter().map(|routed| LinkState {
            key: ROUTED,
            has_socket: false,
            core: routed.core.snapshot(),
        }));
        let now = self.origin.elapsed();
        let addresses = self.settings.addresses.iter();
        let listening =
            addresses.filter(|(assignment, listens)| self.listens(assignment, *listens, now) == Listening::Yes);
        let state = HandoverState {
            origin: monotonic().saturating_sub(now),
            reports: self.view.reports.clone(),
            installed: self.kernel.installed.clone(),
            listening: listening.map(|(assignment, _)| assignment.address).collect(),
            links,
        };
        Ok(Handover { state, sockets })
    }

    fn restore(&mut self, handover: Handover, now: Duration) {
        let is_on_interface = |address| matches!(&self.kernel.host, Some(Ok(host)) if host.leases.contains(&address));
        let mut sockets = handover.sockets.into_iter();
        for saved in handover.state.links {
            let socket = if saved.has_socket { sockets.next() } else { None };
            if let Some(routed) = self.routed.as_mut().filter(|_| saved.key == ROUTED) {
                routed.core.restore(saved.core, now, is_on_interface);
                continue;
            }
            let Some(link) = self.links.get_mut(&saved.key) else {
                continue;
            };
            link.core.restore(saved.core, now, is_on_interface);
            if let Some(socket) = socket {
                link.inherit_socket(socket, &self.config);
            }
        }
    }

    fn listens(&self, assignment: &Assignment, reported: Listening, now: Duration) -> Listening {
        let (addresses, until) = &self.inherited_listeners;
        if now < *until && addresses.contains(&assignment.address) {
            Listening::Yes
        } else {
            reported
        }
    }

    /// Finds the link of each address, or its problem.
    fn find_links(&mut self, host: &Result<Host, AddressProblem>, now: Duration) -> Placed {
        let (kernel, addresses) = (Arc::clone(&self.kernel), Arc::clone(&self.settings.addresses));
        let missing = [false, true].map(missing_capabilities);
        let mut placed = Placed::new();
        (self.problems, self.bgp, self.awaited) = Default::default();
        if self.settings.hooks.witnesses.contains(&self.config.identity.0) {
            let with_hook = (addresses.iter()).filter(|(assignment, _)| assignment.announce == Announce::Hook);
            for (assignment, _) in with_hook {
                placed.entry(ROUTED).or_default().push((assignment.clone(), false));
            }
            return placed;
        }
        for (assignment, listens) in addresses.iter() {
            let listens = self.listens(assignment, *listens, now);
            let (address, is_layer2) = (assignment.address, assignment.announce == Announce::Layer2);
            let unbound = || {
                problem(
                    ProblemKind::NotListening,
                    "the node cannot bind any port of the address".to_owned(),
                )
            };
            let obstacle =
                (kernel.failed.get(&address).cloned()).or_else(|| (listens == Listening::Failed).then(unbound));
            let unusable = (assignment.hook.as_ref()).and_then(|hook| self.settings.hooks.unusable.get(hook));
            let obstacle = obstacle.or_else(|| Some(problem(ProblemKind::HookFailed, unusable?.clone())));
            let is_able = listens == Listening::Yes && obstacle.is_none();
            let impairment = self
                .impaired
                .get(&address)
                .and_then(|yielded| Some(problem(ProblemKind::NotListening, yielded.message.clone()?)));
            let found = check(host, address, &missing[usize::from(is_layer2)]).and_then(|host| {
                if is_layer2 {
                    let interface = host.interface_for(address, assignment.interface.as_deref())?;
                    let key = self.open_link(interface, address.is_ipv4(), now)?;
                    placed.entry(key).or_default().push((assignment.clone(), is_able));
                } else if assignment.announce == Announce::Hook {
                    if let Some(name) = &assignment.interface {
                        host.interface_for(address, Some(name))?;
                    }
                    placed.entry(ROUTED).or_default().push((assignment.clone(), is_able));
                } else {
                    if !self.settings.hooks.peers.is_empty() {
                        placed.entry(ROUTED).or_default();
                    }
                    self.bgp.extend((is_able && impairment.is_none()).then_some(address));
                }
                Ok(())
            });
            match found.err().or(obstacle).or(impairment) {
                Some(problem) => drop(self.problems.insert(address, problem)),
                None => self.awaited.extend((!is_able).then_some(address)),
            }
        }
        placed
    }

    /// Gives each link its addresses. A link without addresses, or without carrier, is closed.
    fn place_addresses(&mut self, now: Duration) {
        let kernel = Arc::clone(&self.kernel);
        let Some(host) = &kernel.host else { return };
        let mut placed = self.find_links(host, now);
        self.links.retain(|key, _| placed.contains_key(key));
        self.routed = placed.remove(&ROUTED).map(|addresses| {
            let has_hooks = !addresses.is_empty();
            let kept = (self.routed.take()).filter(|routed| routed.core.has_addresses() == has_hooks);
            let mut routed = kept.unwrap_or_else(|| RoutedLink::open(&self.config, has_hooks, now));
            routed.retry_socket(&self.config);
            let core = &mut routed.core;
            core.set_addresses(addresses);
            core.set_installed(|address| kernel.installed.contains(&(LOOPBACK, address)));
            core.set_yields(&self.impaired);
            core.set_hook_timing(self.settings.hooks.timing);
            routed
        });
        let Ok(host) = host else { return };
        self.own_macs = host.interfaces.iter().map(|interface| interface.mac).collect();
        for (key @ (index, is_ipv4), link) in &mut self.links {
            link.core.set_addresses(placed.remove(key).unwrap_or_default());
            link.core
                .set_installed(|address| kernel.installed.contains(&(*index, address)));
            link.core.set_yields(&self.impaired);
            let peers = self.peer_addresses.iter().copied();
            let peers = peers.filter(|peer| peer.is_ipv4() == *is_ipv4 && host.is_on_link(*index, *peer));
            link.unicast
                .set_peers(peers, Some(&link.interface.name), self.config.port);
            link.retry_heartbeats(&self.config);
            let own = host.addresses.iter().find_map(|own| match own.address {
                IpAddr::V4(address) if own.interface == *index => Some(address),
                _ => None,
            });
            link.own_address = own.unwrap_or(Ipv4Addr::UNSPECIFIED);
            let hosts = kernel.witnesses.iter().filter(|(interface, _)| interface == index);
            link.known_hosts = hosts
                .map(|(_, host)| *host)
                .filter(|host| !link.core.has_address((*host).into()))
                .collect();
        }
    }

    fn open_link(&mut self, interface: &Interface, is_ipv4: bool, now: Duration) -> Result<LinkKey, AddressProblem> {
        let key = (interface.index, is_ipv4);
        if self
            .links
            .get(&key)
            .is_some_and(|link| link.interface.mac != interface.mac)
        {
            self.links.remove(&key);
        }
        if let Entry::Vacant(entry) = self.links.entry(key) {
            entry.insert(Link::open(interface, is_ipv4, &self.config, now)?);
        }
        Ok(key)
    }

    fn write_mailbox(&self, needs_witnesses: bool) {
        let mut wanted: BTreeMap<Lease, Option<Instant>> = BTreeMap::new();
        for (index, core) in self.cores() {
            let until = core.renewable_until().map(|until| self.origin + until);
            wanted.extend(core.leases().map(|address| ((index, address), until)));
        }
        let peers = Peers {
            heard: self.cores().flat_map(|(_, core)| core.heard_peers()).collect(),
            is_cut_off: self.cores().any(|(_, core)| core.is_cut_off()),
            current: self.cores().flat_map(|(_, core)| core.current_peers()).collect(),
            is_stalled: self.cores().any(|(_, core)| core.is_stalled()),
            isolated: (self.links.values().filter(|link| link.core.is_isolated()))
                .flat_map(|link| link.core.addresses())
                .collect(),
        };
        if self.settings.membership.leaving.is_none() && !peers.is_cut_off {
            let until = Some(Instant::now() + LEASE / 2);
            wanted.extend(self.bgp.iter().map(|address| ((LOOPBACK, *address), until)));
        }
        let mut mailbox = self.shared.mailbox();
        let now = Some(Instant::now());
        let shape = |(lease, until): (&Lease, &Option<Instant>)| (*lease, *until > now);
        if !wanted.iter().map(shape).eq(mailbox.wanted.iter().map(shape)) {
            self.shared.wake_leases.notify_one();
        }
        (mailbox.wanted, mailbox.peers) = (wanted, peers);
        mailbox.needs_witnesses |= needs_witnesses;
        if std::mem::take(&mut mailbox.is_resuming) {
            self.shared.resumed.notify_all();
        }
    }

    fn view(&self) -> View {
        let mut reports: BTreeMap<IpAddr, AddressReport> = BTreeMap::new();
        for link in self.links.values() {
            reports.extend(link.core.reports().map(|(address, mut report)| {
                let host = self
                    .kernel
                    .host
                    .iter()
                    .flatten()
                    .next()
                    .filter(|_| address.is_ipv4() && !report.unheard.is_empty());
                let filtered = host.and_then(|host| host.reverse_path_problem(&link.interface));
                report.problem = link.problem().cloned().or(filtered).or(report.problem);
                (address, report)
            }));
        }
        if let Some(routed) = &self.routed {
            reports.extend(routed.core.reports().map(|(address, mut report)| {
                report.problem = routed.problem().cloned().or(report.problem);
                (address, report)
            }));
        }
        reports.retain(|address, report| {
            !self.awaited.contains(address) || report.problem.is_some() || report.is_held_by(self.config.identity.0)
        });
        let addresses = self.settings.addresses.iter().map(|(assignment, _)| assignment);
        let with_hook = addresses.filter(|assignment| assignment.announce == Announce::Hook);
        let with_hook: BTreeSet<IpAddr> = with_hook.map(|assignment| assignment.address).collect();
        let is_bgp = |(index, address): &&Lease| *index == LOOPBACK && !with_hook.contains(address);
        let on_loopback = || self.kernel.installed.iter().filter(is_bgp);
        reports.extend(self.bgp.iter().map(|address| (*address, AddressReport::default())));
        for (_, address) in on_loopback() {
            reports.entry(*address).or_default().owner = Some(Ownership {
                node: self.config.identity.0,
                epoch: 0,
                reason: MoveReason::Assigned,
            });
        }
        for (address, problem) in &self.problems {
            reports.entry(*address).or_default().problem = Some(problem.clone());
        }
        let is_busy = self.cores().any(|(_, core)| core.is_handing_over()) || on_loopback().next().is_some();
        View {
            reports,
            has_left: self.settings.membership.leaving == Some(MoveReason::Shutdown) && !is_busy,
            hook_calls: self.routed.iter().flat_map(|routed| routed.core.hook_calls()).collect(),
            unserved: self.cores().flat_map(|(_, core)| core.unserved()).collect(),
        }
    }

    /// Waits for a packet, the mailbox or the next tick; without addresses, for the mailbox alone.
    fn wait(&self, quiet_until: Option<Duration>) {
        let ticks = (self.cores())
            .filter(|(_, core)| core.has_addresses())
            .map(|(_, core)| core.tick());
        let idle = (!self.settings.addresses.is_empty()).then_some(LEASE / 8);
        let timeout = ticks
            .min()
            .or(idle)
            .and_then(|timeout| Timespec::try_from(timeout).ok());
        let mut sockets = vec![PollFd::new(&self.shared.wake_heartbeats, PollFlags::IN)];
        if let Some(until) = quiet_until {
            let quiet = Timespec::try_from(until.saturating_sub(self.origin.elapsed())).unwrap_or_default();
            // An interrupted wait only makes the next round early.
            let _interrupted = poll(&mut sockets, Some(&quiet)).is_err();
        }
        sockets.extend(
            self.links
                .values()
                .flat_map(Link::sockets)
                .chain(self.routed.iter().filter_map(RoutedLink::socket))
                .map(|socket| PollFd::from_borrowed_fd(socket, PollFlags::IN)),
        );
        let _interrupted = poll(&mut sockets, timeout.as_ref()).is_err();
        let _empty = rustix::io::read(&self.shared.wake_heartbeats, &mut [0; 8]).is_err();
    }
}

/// The machine, if the node may put this address on it.
fn check<'a>(
    host: &'a Result<Host, AddressProblem>,
    address: IpAddr,
    missing: &[&str],
) -> Result<&'a Host, AddressProblem> {
    if !missing.is_empty() {
        let message = format!(
            "the process lacks {}; install the systemd unit of this version, or add to AmbientCapabilities and CapabilityBoundingSet",
            missing.join(" and ")
        );
        return Err(problem(ProblemKind::MissingCapabilities, message));
    }
    let host = host.as_ref().map_err(Clone::clone)?;
    if host.has_configured(address) {
        let message = "the address is already configured on this machine; remove it there (or stop keepalived), or use another address";
        return Err(problem(ProblemKind::AddressInUse, message.to_owned()));
    }
    Ok(host)
}
