//! The shell around the core.
//!
//! Two threads live here, and end when the [`Announcer`] is dropped. The heartbeat thread (`heartbeats.rs`) owns the cores and the
//! sockets; it never touches a disk, a log or netlink. The lease thread (`leases.rs`) makes the kernel's addresses match what the
//! first one wants. They share one mailbox that holds only the latest value of everything, so nothing queues.

mod heartbeats;
mod leases;
mod link;
mod routed;
mod unicast;
pub(crate) mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::OwnedFd;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use guideway_plan::floating::{AddressProblem, AddressReport, Assignment, Yield};
use guideway_plan::{Incarnation, NodeId};
use rustix::event::{EventfdFlags, eventfd};

use self::upgrade::Handover;
use crate::core::{HookCall, HookTiming, Membership};
use crate::host::Host;
use crate::metrics::Metrics;
use crate::wire::HeartbeatKey;

/// How long the heartbeat thread may take to export its state.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Startup configuration.
pub struct Config {
    /// This node and its start.
    pub identity: (NodeId, Incarnation),
    /// The cluster's key, until [`Announcer::set_key`].
    pub key: HeartbeatKey,
    /// The UDP port of heartbeats; the same on every node.
    pub port: u16,
    /// The time between heartbeats; the same on every node.
    pub interval: Duration,
    /// Whether the node may add or renew addresses now. It must not block.
    pub may_lease: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// The desired addresses and the cluster's membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The cluster and this node's place in it.
    pub membership: Membership,
    /// Every announced address, with whether this node listens on it.
    pub addresses: Arc<Vec<(Assignment, Listening)>>,
    /// For the addresses with a hook.
    pub hooks: Arc<HookSettings>,
}

/// What the addresses with a hook need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HookSettings {
    /// The peer address of each other member, to which routed heartbeats go. BGP addresses use them too.
    pub peers: BTreeSet<IpAddr>,
    /// The members that only vote. They are on no link, and take part in the elections for these addresses alone.
    pub witnesses: BTreeSet<NodeId>,
    /// The hooks that this node cannot run, by name, each with the cause.
    pub unusable: BTreeMap<String, String>,
    /// The timing of calls.
    pub timing: HookTiming,
}

/// Whether a node listens on an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listening {
    /// It has not tried every port yet, or still lacks the current configuration or its peers' flows.
    NotYet,
    /// On at least one port, or the address has none.
    Yes,
    /// Every bind has failed.
    Failed,
}

/// This node's view of address ownership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// By address. A report without a problem says that the node holds the address or can take it, so there is none while it is
    /// [`Listening::NotYet`].
    pub reports: BTreeMap<IpAddr, AddressReport>,
    /// Whether the node is shutting down and has given up every address that another node could take.
    pub has_left: bool,
    /// The hook calls that should be running. Results go to [`Announcer::finish_hook`]; a call that is no longer here must be cancelled.
    pub hook_calls: BTreeMap<IpAddr, HookCall>,
    /// For the addresses that this process has acquired: the time from the previous owner's last heartbeat, or zero after a planned move.
    pub unserved: BTreeMap<IpAddr, Duration>,
}

/// The state of a node's peers, from their heartbeats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Peers {
    /// The peers with which heartbeats pass in both directions.
    pub heard: BTreeSet<NodeId>,
    /// Whether the node has no leader, and leaves its addresses to a peer that has one.
    pub is_cut_off: bool,
    /// The peers that are heard, have a leader, and take addresses.
    pub current: BTreeSet<NodeId>,
    /// Whether the node has stopped applying the log, while such a peer goes on.
    pub is_stalled: bool,
    /// The Layer 2 addresses on whose link neither a peer nor another host answers.
    pub isolated: BTreeSet<IpAddr>,
}

/// An address on an interface, by index.
type Lease = (u32, IpAddr);

#[derive(Default)]
struct Mailbox {
    settings: Settings,
    /// A key that the heartbeat thread has yet to take.
    key: Option<HeartbeatKey>,
    impaired: Arc<BTreeMap<IpAddr, Yield>>,
    peer_addresses: Arc<BTreeSet<IpAddr>>,
    has_leader: Option<bool>,
    /// From the heartbeat thread.
    peers: Peers,
    /// Results that the heartbeat thread has yet to take.
    hook_results: BTreeMap<IpAddr, (HookCall, Result<(), String>)>,
    stopping: bool,
    /// Another process renews the leases, so they stay when this one stops.
    detached: bool,
    /// Whether the heartbeat thread has yet to finish a round with the old process's addresses.
    is_resuming: bool,
    /// Where the heartbeat thread is asked to send its state.
    export: Option<SyncSender<io::Result<Handover>>>,
    /// From the heartbeat thread: the leases that it wants, each with the time until which it may be added or renewed.
    wanted: BTreeMap<Lease, Option<Instant>>,
    /// From the heartbeat thread: whether it has needed hosts to probe since the last scan.
    needs_witnesses: bool,
    /// From the lease thread.
    kernel: Arc<Kernel>,
}

/// The kernel's state, as of the lease thread's last round.
#[derive(Clone, Debug, Default, PartialEq)]
struct Kernel {
    /// `None` before the first scan.
    host: Option<Result<Host, AddressProblem>>,
    installed: BTreeSet<Lease>,
    /// Addresses that could not be added recently.
    failed: BTreeMap<IpAddr, AddressProblem>,
    /// Other hosts, by interface.
    witnesses: Vec<(u32, Ipv4Addr)>,
}

struct Shared {
    mailbox: Mutex<Mailbox>,
    wake_leases: Condvar,
    wake_heartbeats: OwnedFd,
    resumed: Condvar,
}

impl Shared {
    /// Every value in the mailbox is replaced whole, so a panic leaves none half written.
    fn mailbox(&self) -> MutexGuard<'_, Mailbox> {
        self.mailbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wake_heartbeats(&self) {
        // It fails only when the counter is full, and then the thread is awake.
        let _full = rustix::io::write(&self.wake_heartbeats, &1_u64.to_ne_bytes()).is_err();
    }
}

/// Holds and announces a node's floating addresses. Dropping it removes them from the interfaces, and blocks until then.
pub struct Announcer {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Announcer {
    /// Starts without addresses, and needs no privileges until it has some. `publish` gets each new view and must not block.
    ///
    /// # Errors
    /// The process is out of threads or file descriptors.
    pub fn start(config: Config, publish: impl Fn(View) + Send + 'static) -> io::Result<Announcer> {
        Announcer::start_with(config, None, publish)
    }

    /// [`Announcer::start`], continuing from the [`Announcer::export`] of another process if there is one.
    ///
    /// # Errors
    /// The process is out of threads or file descriptors.
    pub fn start_with(
        config: Config,
        inherited: Option<Handover>,
        publish: impl Fn(View) + Send + 'static,
    ) -> io::Result<Announcer> {
        let installed = inherited.as_ref().map(|handover| handover.state.installed.clone());
        let installed = installed.unwrap_or_default();
        let has_links = (inherited.as_ref()).is_some_and(|handover| !handover.state.links.is_empty());
        let mailbox = Mailbox {
            is_resuming: has_links || !installed.is_empty(),
            wanted: installed.iter().map(|lease| (*lease, None)).collect(),
            kernel: Arc::new(Kernel {
                installed,
                ..Kernel::default()
            }),
            ..Mailbox::default()
        };
        let shared = Arc::new(Shared {
            mailbox: Mutex::new(mailbox),
            wake_leases: Condvar::new(),
            wake_heartbeats: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
            resumed: Condvar::new(),
        });
        let mut announcer = Announcer {
            shared: Arc::clone(&shared),
            threads: Vec::new(),
        };
        let may_lease = Arc::clone(&config.may_lease);
        let heartbeats = heartbeats::Heartbeats::new(config, Arc::clone(&shared), Metrics::register(), inherited);
        announcer.spawn("vip-heartbeats", move || heartbeats.run(&publish))?;
        announcer.spawn("vip-leases", move || leases::run(&shared, may_lease))?;
        Ok(announcer)
    }

    /// Replaces the settings. Does not block.
    pub fn configure(&self, settings: Settings) {
        let mut mailbox = self.shared.mailbox();
        let is_idle = settings.addresses.is_empty() && mailbox.settings.addresses.is_empty();
        mailbox.settings = settings;
        drop(mailbox);
        if !is_idle {
            self.shared.wake_heartbeats();
            self.shared.wake_leases.notify_one();
        }
    }

    /// Replaces the addresses that this node yields to a better one, with the details of each decision.
    pub fn set_yields(&self, yields: BTreeMap<IpAddr, Yield>) {
        let mut mailbox = self.shared.mailbox();
        if *mailbox.impaired != yields {
            mailbox.impaired = Arc::new(yields);
            drop(mailbox);
            self.shared.wake_heartbeats();
        }
    }

    /// Replaces the addresses of the other nodes. Those on a link's subnets get its heartbeats by unicast too. Does not block.
    pub fn set_peer_addresses(&self, addresses: BTreeSet<IpAddr>) {
        self.shared.mailbox().peer_addresses = Arc::new(addresses);
    }

    /// Sets whether the node has a leader; `None` while it cannot tell. Its heartbeats say so. With `Some(false)` it leaves its addresses
    /// to a peer that has one, which a caller of [`Announcer::set_yields`] decides for itself. Does not block.
    pub fn set_has_leader(&self, has_leader: Option<bool>) {
        self.shared.mailbox().has_leader = has_leader;
    }

    /// The peers' state, from their heartbeats. Does not block.
    pub fn peers(&self) -> Peers {
        self.shared.mailbox().peers.clone()
    }

    /// Takes the result of one of [`View::hook_calls`]. Does not block.
    pub fn finish_hook(&self, address: IpAddr, call: HookCall, result: Result<(), String>) {
        self.shared.mailbox().hook_results.insert(address, (call, result));
        self.shared.wake_heartbeats();
    }

    /// Replaces the key, from the next heartbeat on. Does not block.
    pub fn set_key(&self, key: HeartbeatKey) {
        self.shared.mailbox().key = Some(key);
    }

    /// A copy of the state, for the next process. This announcer goes on. Blocks for one round of the heartbeat thread.
    ///
    /// # Errors
    /// The thread does not answer, or the process is out of file descriptors.
    pub fn export(&self) -> io::Result<Handover> {
        let (reply, answer) = sync_channel(1);
        self.shared.mailbox().export = Some(reply);
        self.shared.wake_heartbeats();
        answer.recv_timeout(EXPORT_TIMEOUT).map_err(io::Error::other)?
    }

    /// Blocks until this announcer has sent its first heartbeats for the addresses that it inherited, which needs
    /// [`Announcer::configure`] first. The old one must not [detach](Announcer::detach) sooner. Returns false on timeout.
    pub fn wait_until_resumed(&self, timeout: Duration) -> bool {
        let (mailbox, resumed) = (self.shared.mailbox(), &self.shared.resumed);
        let waited = resumed.wait_timeout_while(mailbox, timeout, |mailbox| mailbox.is_resuming);
        !waited.unwrap_or_else(PoisonError::into_inner).0.is_resuming
    }

    /// Stops heartbeats and renewals, and leaves the addresses on their interfaces for the next process. Does not block.
    pub fn detach(&self) {
        self.shared.mailbox().detached = true;
        self.stop();
    }

    fn stop(&self) {
        self.shared.mailbox().stopping = true;
        self.shared.wake_heartbeats();
        self.shared.wake_leases.notify_one();
    }

    /// Whether a thread has ended, which only a panic causes. The leases then expire.
    pub fn has_failed(&self) -> bool {
        self.threads.iter().any(JoinHandle::is_finished)
    }

    fn spawn(&mut self, name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
            // A late heartbeat moves addresses, so run ahead of the relay threads where RLIMIT_NICE allows it.
            let _unprivileged = rustix::process::setpriority_process(Some(rustix::thread::gettid()), -10).is_err();
            work();
        })?;
        self.threads.push(thread);
        Ok(())
    }
}

impl Drop for Announcer {
    fn drop(&mut self) {
        self.stop();
        for thread in self.threads.drain(..) {
            // The panic hook has already reported it.
            let _panicked = thread.join().is_err();
        }
    }
}
