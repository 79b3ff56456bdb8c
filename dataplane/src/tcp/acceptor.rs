//! The listening sockets of one worker.

mod balance;
mod multishot;
mod upgrade;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use guideway_plan::Plan;
use guideway_plan::node::SocketKey;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::Errno;

use self::multishot::MultishotAccept;
use crate::core::plan_change::PlanChange;
use crate::core::time::Micros;
use crate::io::sockets;
use crate::io::token::Token;
use crate::listener::service::Service;
use crate::state::accepted::Accepted;
use crate::state::limits::accept::AcceptLimits;
use crate::state::{Admission, Shared};
use crate::tcp::sessions::Sessions;

/// Maximum connections accepted from one socket per round, for fairness.
const BATCH: usize = 64;
/// How long accepting pauses when file descriptors or session capacity run out.
const PAUSE: Duration = Duration::from_millis(50);
/// How long it pauses at an accept limit. A free place stays unused for up to this long.
const LIMIT_PAUSE: Duration = Duration::from_millis(2);

/// The listening sockets of one worker.
#[derive(Debug)]
pub(crate) struct Acceptors {
    shared: Arc<Shared>,
    epoll: Arc<OwnedFd>,
    plan: Option<Arc<Plan>>,
    /// A socket keeps its index while it is open.
    sockets: Vec<Option<Acceptor>>,
    /// The listeners whose connections have come from other workers, or from the previous process.
    passed: BTreeMap<SocketKey, Service>,
    /// No slot before this one is free.
    first_free: usize,
    /// Paused sockets with their resume times, earliest first.
    paused: Vec<(u32, Micros)>,
    /// Sockets in multishot-accept mode.
    multishot_indexes: Vec<u32>,
    /// The event loop iteration count.
    round: u32,
}

#[derive(Debug)]
struct Acceptor {
    key: SocketKey,
    socket: OwnedFd,
    service: Service,
    limits: AcceptLimits,
    /// The estimated queue length per event; see [`Acceptors::accept`].
    expected: usize,
    /// An event in this round means that the last batch did not empty the queue.
    left_over_in: Option<u32>,
    multishot: Option<MultishotAccept>,
}

impl Acceptor {
    /// Accepts the oldest pending connection.
    fn next(&mut self) -> Result<(OwnedFd, SocketAddr), Errno> {
        match self
            .multishot
            .as_mut()
            .and_then(|multishot| multishot.waiting.pop_front())
        {
            Some(socket) => sockets::peer_address(&socket).map(|client| (socket, client)),
            None => sockets::accept(&self.socket),
        }
    }

    /// Updates the socket options that differ from those of the previous service.
    fn tune(&self, previous: Option<&Service>) {
        let tuning = self.service.client_tuning();
        if tuning != previous.map(Service::client_tuning).unwrap_or_default()
            && let Err(errno) = tuning.retune(&self.socket, sockets::local_address(&self.socket))
        {
            tracing::error!(%errno, "failed to set TCP keepalive and TCP_USER_TIMEOUT on a listening socket; its new connections run without them");
        }
        // One wake-up then covers both the accept and the first data.
        let defer = self.service.is_client_first();
        if defer != previous.is_some_and(Service::is_client_first)
            && let Err(errno) = sockets::defer_accept(&self.socket, defer)
        {
            tracing::error!(%errno, defer, "failed to change TCP_DEFER_ACCEPT; the listening socket keeps its previous setting");
        }
    }
}

/// Why an accept batch ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BatchEnd {
    /// The queue is empty.
    Empty,
    /// The batch is full; the queue may hold more.
    Batch,
    /// No descriptor or memory.
    Shortage,
    /// The node is at its session capacity.
    Full,
    /// The socket is at one of its accept limits.
    Limit,
}

impl Acceptors {
    pub(crate) fn new(shared: &Arc<Shared>, epoll: Arc<OwnedFd>) -> Acceptors {
        Acceptors {
            shared: Arc::clone(shared),
            epoll,
            plan: None,
            sockets: Vec::new(),
            passed: BTreeMap::new(),
            first_free: 0,
            paused: Vec::new(),
            multishot_indexes: Vec::new(),
            round: 0,
        }
    }

    /// Accepts from a readable listening socket, up to the estimated queue length, because a failing accept costs as
    /// much as a successful one. The rest triggers another event.
    pub(crate) fn accept(&mut self, index: u32, sessions: &mut Sessions) {
        let Some(Some(acceptor)) = self.sockets.get_mut(index as usize) else {
            return;
        };
        if acceptor.left_over_in == Some(self.round) {
            acceptor.expected = (acceptor.expected * 2).min(BATCH);
        }
        let (end, count) = take(&self.shared, acceptor, acceptor.expected, sessions);
        acceptor.expected = count.max(1);
        acceptor.left_over_in = (end == BatchEnd::Batch).then_some(self.round.wrapping_add(1));
        if end == BatchEnd::Empty {
            self.consider(index, count, sessions);
        }
        self.pause_after(index, end, sessions.clock.now());
    }

    /// Pauses a socket if a resource has run out.
    fn pause_after(&mut self, index: u32, end: BatchEnd, now: Micros) {
        let (pauses, pause) = match end {
            BatchEnd::Empty | BatchEnd::Batch => return,
            BatchEnd::Shortage => (&self.shared.metrics.pauses_shortage, PAUSE),
            BatchEnd::Full => (&self.shared.metrics.pauses_sessions, PAUSE),
            BatchEnd::Limit => (&self.shared.metrics.pauses_limit, LIMIT_PAUSE),
        };
        pauses.increment(1);
        self.watch(index, EventFlags::empty());
        let until = now.after(pause);
        let position = self.paused.partition_point(|(_, other)| *other <= until);
        self.paused.insert(position, (index, until));
    }

    fn is_paused(&self, index: u32) -> bool {
        self.paused.iter().any(|(paused, _)| *paused == index)
    }

    /// Resumes the sockets whose pause has expired.
    pub(crate) fn end_round(&mut self, now: Micros) {
        self.round = self.round.wrapping_add(1);
        while self.next_resume().is_some_and(|until| until <= now) {
            let (index, _) = self.paused.remove(0);
            if self.multishot(index).is_none() {
                self.watch(index, EventFlags::IN);
            }
        }
    }

    /// When the next pause is over.
    pub(crate) fn next_resume(&self) -> Option<Micros> {
        self.paused.first().map(|(_, until)| *until)
    }

    /// Updates the sockets to a new plan, and closes removed ones.
    pub(crate) fn adopt(&mut self, change: &PlanChange, sessions: &mut Sessions) {
        let plan = &change.plan;
        sessions.stats.generation = u32::try_from(plan.generation).unwrap_or(u32::MAX);
        for index in 0..self.sockets.len() {
            let Some(Some(acceptor)) = self.sockets.get_mut(index) else {
                continue;
            };
            if !change.touches(acceptor.key) {
                continue;
            }
            sessions.flush_undecided();
            match Service::of(plan, acceptor.key, Some(&acceptor.service), &self.shared)
                .filter(|_| !change.closes(acceptor.key))
            {
                Some(service) => {
                    acceptor.limits = service.accept_limits(&self.shared);
                    let previous = std::mem::replace(&mut acceptor.service, service);
                    acceptor.tune(Some(&previous));
                }
                None => self.close(index, sessions),
            }
        }
        for (key, service) in std::mem::take(&mut self.passed) {
            if change.touches(key) {
                sessions.flush_undecided();
                let renewed = Service::of(plan, key, Some(&service), &self.shared);
                self.passed.extend(renewed.map(|service| (key, service)));
            } else {
                self.passed.insert(key, service);
            }
        }
        self.plan = Some(Arc::clone(plan));
    }

    /// Starts accepting on a listener's sockets.
    pub(crate) fn listen(&mut self, key: SocketKey, sockets: Vec<OwnedFd>, sessions: &Sessions) {
        let Some(plan) = &self.plan else { return };
        let Some(service) = Service::of(plan, key, self.passed.get(&key), &self.shared) else {
            return;
        };
        for socket in sockets {
            let occupied = self
                .sockets
                .iter()
                .skip(self.first_free)
                .take_while(|slot| slot.is_some());
            let free = self.first_free + occupied.count();
            self.first_free = free;
            let Ok(index) = u32::try_from(free) else { return };
            let token = Token::Listener(index).encode();
            if let Err(errno) = epoll::add(&*self.epoll, &socket, EventData::new_u64(token), EventFlags::IN) {
                tracing::error!(%errno, "failed to register a listening socket with epoll; its share of connections is refused");
                continue;
            }
            let acceptor = Acceptor {
                key,
                socket,
                service: service.clone(),
                limits: service.accept_limits(&self.shared),
                expected: 1,
                left_over_in: None,
                multishot: None,
            };
            acceptor.tune(None);
            match self.sockets.get_mut(free) {
                Some(slot) => *slot = Some(acceptor),
                None => self.sockets.push(Some(acceptor)),
            }
            self.consider(index, 0, sessions);
        }
    }

    /// Closes every socket.
    pub(crate) fn close_all(&mut self, sessions: &mut Sessions) {
        for index in 0..self.sockets.len() {
            self.close(index, sessions);
        }
        self.passed.clear();
        self.plan = None;
    }

    /// Drains the accept queue, then closes the socket. It has been [recalled](Acceptors::cancel_multishot).
    fn close(&mut self, index: usize, sessions: &mut Sessions) {
        self.first_free = self.first_free.min(index);
        let Some(mut acceptor) = self.sockets.get_mut(index).and_then(Option::take) else {
            return;
        };
        self.paused.retain(|(paused, _)| *paused as usize != index);
        self.multishot_indexes
            .retain(|multishot_indexes| *multishot_indexes as usize != index);
        // Bounded by the backlog, so that new clients cannot keep the listener open.
        let queue = usize::try_from(self.shared.config.backlog).unwrap_or(usize::MAX);
        let accepted = acceptor
            .multishot
            .as_ref()
            .map_or(0, |multishot| multishot.waiting.len());
        take(&self.shared, &mut acceptor, queue.saturating_add(accepted), sessions);
        sessions.flush_undecided();
    }

    fn watch(&self, index: u32, events: EventFlags) {
        let Some(Some(acceptor)) = self.sockets.get(index as usize) else {
            return;
        };
        let token = Token::Listener(index).encode();
        if let Err(errno) = epoll::modify(&*self.epoll, &acceptor.socket, EventData::new_u64(token), events) {
            tracing::error!(%errno, "failed to update the epoll registration of a listening socket");
        }
    }
}

/// Accepts until the queue is empty, `max` calls are made, or a resource runs out. Also returns the number accepted.
fn take(shared: &Shared, acceptor: &mut Acceptor, max: usize, sessions: &mut Sessions) -> (BatchEnd, usize) {
    let mut count = 0;
    for _ in 0..max {
        if !sessions.has_reserve() {
            return (BatchEnd::Shortage, count);
        }
        let Ok(permit) = acceptor.limits.reserve(sessions.clock.now()) else {
            return (BatchEnd::Limit, count);
        };
        match shared.reserve_session() {
            Admission::Granted => {}
            Admission::Shortage => return (BatchEnd::Shortage, count),
            Admission::Full => return (BatchEnd::Full, count),
        }
        let errno = match acceptor.next() {
            Ok((socket, client)) => {
                count += 1;
                acceptor.limits.take_tokens(sessions.clock.now());
                let connection = Accepted {
                    listener: acceptor.key,
                    socket,
                    client,
                    permit,
                };
                let kept = match balance::is_needed(shared, &acceptor.service) {
                    true => balance::pass_on(sessions, connection),
                    false => Some(connection),
                };
                if let Some(connection) = kept {
                    sessions.accept_on(&acceptor.service, connection);
                }
                continue;
            }
            Err(errno) => errno,
        };
        shared.release_session();
        match errno {
            Errno::AGAIN => return (BatchEnd::Empty, count),
            Errno::INTR => {}
            errno => {
                shared.metrics.accept_error(errno);
                if sockets::is_shortage(errno) {
                    if errno == Errno::MFILE {
                        shared.workers[sessions.worker_index].set_tcp_descriptors(sessions.descriptors());
                        shared.descriptors.exhausted(&shared.workers);
                    }
                    return (BatchEnd::Shortage, count);
                }
            }
        }
    }
    (BatchEnd::Batch, count)
}
