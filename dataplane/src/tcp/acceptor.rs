//! The listening sockets of one worker.

mod handover;
mod multishot;

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use guideway_model::Plan;
use guideway_model::node::SocketKey;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::Errno;

use self::multishot::MultishotAccept;
use crate::core::plan_change::PlanChange;
use crate::core::time::Micros;
use crate::io::sockets;
use crate::io::token::Token;
use crate::listener::service::Service;
use crate::state::{Admission, Shared};
use crate::tcp::sessions::Sessions;

/// Maximum connections accepted from one socket per round, for fairness.
const BATCH: usize = 64;
/// How long accepting pauses when file descriptors or session capacity run out.
const PAUSE: Duration = Duration::from_millis(50);

/// The listening sockets of one worker.
#[derive(Debug)]
pub(crate) struct Acceptors {
    shared: Arc<Shared>,
    epoll: Arc<OwnedFd>,
    plan: Option<Arc<Plan>>,
    /// A socket keeps its index while it is open.
    places: Vec<Option<Acceptor>>,
    /// No slot before this one is free.
    first_free: usize,
    /// Paused sockets with their resume times, earliest first.
    paused: Vec<(u32, Micros)>,
    /// Sockets in multishot-accept mode.
    rushed: Vec<u32>,
    /// The event loop iteration count.
    round: u32,
}

#[derive(Debug)]
struct Acceptor {
    key: SocketKey,
    socket: OwnedFd,
    service: Service,
    /// The estimated queue length per event; see [`Acceptors::accept`].
    expected: usize,
    /// An event in this round means that the last batch did not empty the queue.
    left_over_in: Option<u32>,
    rush: Option<MultishotAccept>,
}

impl Acceptor {
    /// Accepts the oldest pending connection.
    fn next(&mut self) -> Result<(OwnedFd, SocketAddr), Errno> {
        match self.rush.as_mut().and_then(|rush| rush.waiting.pop_front()) {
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
        let defer = self.service.hears_first();
        if defer != previous.is_some_and(Service::hears_first)
            && let Err(errno) = sockets::defer_accept(&self.socket, defer)
        {
            tracing::error!(%errno, defer, "failed to change TCP_DEFER_ACCEPT; the listening socket keeps its previous setting");
        }
    }
}

/// Why an accept batch ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Taken {
    /// The queue is empty.
    Empty,
    /// The batch is full; the queue may hold more.
    Batch,
    /// No descriptor or memory.
    Shortage,
    /// The node is at its session capacity.
    Full,
}

impl Acceptors {
    pub(crate) fn new(shared: &Arc<Shared>, epoll: Arc<OwnedFd>) -> Acceptors {
        Acceptors {
            shared: Arc::clone(shared),
            epoll,
            plan: None,
            places: Vec::new(),
            first_free: 0,
            paused: Vec::new(),
            rushed: Vec::new(),
            round: 0,
        }
    }

    /// Accepts from a readable listening socket, up to the estimated queue length, because a failing accept costs as
    /// much as a successful one. The rest triggers another event.
    pub(crate) fn accept(&mut self, place: u32, sessions: &mut Sessions) {
        let Some(Some(acceptor)) = self.places.get_mut(place as usize) else {
            return;
        };
        if acceptor.left_over_in == Some(self.round) {
            acceptor.expected = (acceptor.expected * 2).min(BATCH);
        }
        let (taken, count) = take(&self.shared, acceptor, acceptor.expected, sessions);
        acceptor.expected = count.max(1);
        acceptor.left_over_in = (taken == Taken::Batch).then_some(self.round.wrapping_add(1));
        if taken == Taken::Empty {
            self.consider(place, count, sessions);
        }
        self.pause_after(place, taken, sessions.clock.now());
    }

    /// Pauses a socket if a resource has run out.
    fn pause_after(&mut self, place: u32, taken: Taken, now: Micros) {
        let pauses = match taken {
            Taken::Empty | Taken::Batch => return,
            Taken::Shortage => &self.shared.metrics.pauses_shortage,
            Taken::Full => &self.shared.metrics.pauses_sessions,
        };
        pauses.increment(1);
        self.watch(place, EventFlags::empty());
        self.paused.push((place, now.after(PAUSE)));
    }

    fn is_paused(&self, place: u32) -> bool {
        self.paused.iter().any(|(paused, _)| *paused == place)
    }

    /// Resumes the sockets whose pause has expired.
    pub(crate) fn end_round(&mut self, now: Micros) {
        self.round = self.round.wrapping_add(1);
        while self.next_resume().is_some_and(|until| until <= now) {
            let (place, _) = self.paused.remove(0);
            if self.rush(place).is_none() {
                self.watch(place, EventFlags::IN);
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
        sessions.ledger.generation = u32::try_from(plan.generation).unwrap_or(u32::MAX);
        for place in 0..self.places.len() {
            let Some(Some(acceptor)) = self.places.get_mut(place) else {
                continue;
            };
            if !change.touches(acceptor.key) {
                continue;
            }
            match Service::of(plan, acceptor.key, Some(&acceptor.service), &self.shared) {
                Some(service) => {
                    let previous = std::mem::replace(&mut acceptor.service, service);
                    acceptor.tune(Some(&previous));
                }
                None => self.close(place, sessions),
            }
        }
        self.plan = Some(Arc::clone(plan));
    }

    /// Starts accepting on a listener's sockets.
    pub(crate) fn listen(&mut self, key: SocketKey, sockets: Vec<OwnedFd>, sessions: &Sessions) {
        let Some(plan) = &self.plan else { return };
        let Some(service) = Service::of(plan, key, None, &self.shared) else {
            return;
        };
        for socket in sockets {
            let taken = self
                .places
                .iter()
                .skip(self.first_free)
                .take_while(|place| place.is_some());
            let free = self.first_free + taken.count();
            self.first_free = free;
            let Ok(place) = u32::try_from(free) else { return };
            let token = Token::Listener(place).encode();
            if let Err(errno) = epoll::add(&*self.epoll, &socket, EventData::new_u64(token), EventFlags::IN) {
                tracing::error!(%errno, "failed to register a listening socket with epoll; its share of connections is refused");
                continue;
            }
            let acceptor = Acceptor {
                key,
                socket,
                service: service.clone(),
                expected: 1,
                left_over_in: None,
                rush: None,
            };
            acceptor.tune(None);
            match self.places.get_mut(free) {
                Some(place) => *place = Some(acceptor),
                None => self.places.push(Some(acceptor)),
            }
            self.consider(place, 0, sessions);
        }
    }

    /// Closes every socket.
    pub(crate) fn close_all(&mut self, sessions: &mut Sessions) {
        for place in 0..self.places.len() {
            self.close(place, sessions);
        }
        self.plan = None;
    }

    /// Drains the accept queue, then closes the socket. It has been [recalled](Acceptors::recall).
    fn close(&mut self, place: usize, sessions: &mut Sessions) {
        self.first_free = self.first_free.min(place);
        let Some(mut acceptor) = self.places.get_mut(place).and_then(Option::take) else {
            return;
        };
        self.paused.retain(|(paused, _)| *paused as usize != place);
        self.rushed.retain(|rushed| *rushed as usize != place);
        // Bounded by the backlog, so that new clients cannot keep the listener open.
        let queue = usize::try_from(self.shared.config.backlog).unwrap_or(usize::MAX);
        let accepted = acceptor.rush.as_ref().map_or(0, |rush| rush.waiting.len());
        take(&self.shared, &mut acceptor, queue.saturating_add(accepted), sessions);
    }

    fn watch(&self, place: u32, events: EventFlags) {
        let Some(Some(acceptor)) = self.places.get(place as usize) else {
            return;
        };
        let token = Token::Listener(place).encode();
        if let Err(errno) = epoll::modify(&*self.epoll, &acceptor.socket, EventData::new_u64(token), events) {
            tracing::error!(%errno, "failed to update the epoll registration of a listening socket");
        }
    }
}

/// Accepts until the queue is empty, `most` calls are made, or a resource runs out. Also returns the number accepted.
fn take(shared: &Shared, acceptor: &mut Acceptor, most: usize, sessions: &mut Sessions) -> (Taken, usize) {
    let mut count = 0;
    for _ in 0..most {
        if !sessions.has_reserve() {
            return (Taken::Shortage, count);
        }
        match shared.session_begins() {
            Admission::Granted => {}
            Admission::Shortage => return (Taken::Shortage, count),
            Admission::Full => return (Taken::Full, count),
        }
        let errno = match acceptor.next() {
            Ok((socket, client)) => {
                count += 1;
                sessions.take_in(&acceptor.service, socket, client);
                continue;
            }
            Err(errno) => errno,
        };
        shared.session_over();
        match errno {
            Errno::AGAIN => return (Taken::Empty, count),
            Errno::INTR => {}
            errno => {
                shared.metrics.accept_error(errno);
                if sockets::is_shortage(errno) {
                    if errno == Errno::MFILE {
                        shared.seats[sessions.seat].holds(sessions.descriptors());
                        shared.descriptors.exhausted(&shared.seats);
                    }
                    return (Taken::Shortage, count);
                }
            }
        }
    }
    (Taken::Batch, count)
}
