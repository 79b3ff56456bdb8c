//! The worker threads and their event loop. Each owns an epoll instance, a clock and, with io_uring, a ring.
//!
//! The ring handles UDP, and TCP connections and small messages that arrive in bursts. A worker with operations in its
//! ring waits there, and the ring polls the epoll instance. One iteration of the loop is called a round.
//!
//! The workers `relay-0`, `relay-1`, ... each own their listening sockets, sessions, timers and counters. A worker
//! closes them and exits on command. A panic aborts the process.
//!
//! Listening sockets are level-triggered. Session sockets are edge-triggered and registered once, except for slow
//! clients. Sessions cache their readiness, and make a system call only when it is likely to make progress.

mod idle_trim;
mod inspection;
mod upgrade;

use std::collections::VecDeque;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use guideway_plan::node::Protocol;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::io::Errno;

use crate::config::Driver;
use crate::core::close_reason::CloseReason;
use crate::core::time::Micros;
use crate::io::abort::AbortOnPanic;
use crate::io::alarm::Alarm;
use crate::io::clock::WorkerClock;
use crate::io::token::Token;
use crate::io::uring::Ring;
use crate::io::uring::reactor::Reactor;
use crate::state::upgrade::UpgradeCommand;
use crate::state::{Shared, WorkerCommand, WorkerHandle};
use crate::tcp::acceptor::Acceptors;
use crate::tcp::sessions::Sessions;
use crate::tcp::uring::RingRelay;
use crate::udp::Flows;
use crate::worker::idle_trim::IdleTrim;
use crate::worker::inspection::Inspections;

/// Maximum events per wait.
const EVENTS: usize = 256;
/// The polling interval while draining the ring.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The heartbeat interval of an idle worker.
const IDLE_HEARTBEAT: Duration = Duration::from_secs(1);

/// Starts the worker thread with the given index. The thread returns the number of sessions that it closed at shutdown.
pub(crate) fn spawn(shared: &Arc<Shared>, worker_index: usize) -> std::io::Result<JoinHandle<u64>> {
    let epoll = epoll::create(CreateFlags::CLOEXEC)?;
    let wake = &shared.workers[worker_index].wake;
    epoll::add(&epoll, wake, EventData::new_u64(Token::Wake.encode()), EventFlags::IN)?;
    let alarm = Alarm::new(&epoll)?;
    let shared = Arc::clone(shared);
    std::thread::Builder::new()
        .name(format!("relay-{worker_index}"))
        .spawn(move || {
            let _guard = AbortOnPanic;
            Worker::new(shared, worker_index, Arc::new(epoll), alarm).run()
        })
}

struct Worker {
    shared: Arc<Shared>,
    worker_index: usize,
    epoll: Arc<OwnedFd>,
    alarm: Alarm,
    ring: Option<Reactor>,
    clock: WorkerClock,
    /// Pending commands. The first may have to wait for the ring to release a listening socket.
    commands: VecDeque<WorkerCommand>,
    acceptors: Acceptors,
    sessions: Sessions,
    flows: Flows,
    /// Whether the round must run the UDP code. Caches are cold after a wake-up, so a round runs as little code as
    /// possible, and rare paths are not inlined.
    has_flows: bool,
    inspections: Inspections,
    idle_trim: IdleTrim,
    quiescing: bool,
    finished: bool,
    /// Sessions and flows that were still open at [`WorkerCommand::Finish`].
    closed_at_finish: u64,
}

impl Worker {
    fn new(shared: Arc<Shared>, worker_index: usize, epoll: Arc<OwnedFd>, alarm: Alarm) -> Worker {
        let ring = ring(&shared).map(|ring| Reactor::new(ring, shared.metrics.ring_buffers_exhausted.clone()));
        let clock = WorkerClock::new(shared.clock);
        Worker {
            acceptors: Acceptors::new(&shared, Arc::clone(&epoll)),
            sessions: Sessions::new(&shared, worker_index, Arc::clone(&epoll), clock.lend(), ring.is_some()),
            flows: Flows::new(&shared, Arc::clone(&epoll), worker_index, clock.lend()),
            ring,
            clock,
            has_flows: false,
            inspections: Inspections::default(),
            idle_trim: IdleTrim::default(),
            shared,
            worker_index,
            epoll,
            alarm,
            commands: VecDeque::new(),
            quiescing: false,
            finished: false,
            closed_at_finish: 0,
        }
    }

    fn run(&mut self) -> u64 {
        let mut events = [const { MaybeUninit::uninit() }; EVENTS];
        while !self.finished {
            let ready = self.wait(&mut events);
            self.clock.tick();
            self.flows.begin_round();
            self.handle().beat();
            let is_traffic =
                |event: &epoll::Event| !matches!(Token::decode(event.data.u64()), Token::Wake | Token::Alarm);
            if ready.iter().any(is_traffic) || self.has_completions() {
                self.idle_trim.postpone(self.clock.now());
            }
            self.handle_completions(ready.len());
            let mut woken = false;
            for event in ready {
                match Token::decode(event.data.u64()) {
                    Token::Session(key, side) => self.sessions.ready(key, side, event.flags),
                    Token::Listener(index) => self.acceptors.accept(index, &mut self.sessions),
                    Token::Wake => woken = true,
                    Token::Alarm => self.alarm.on_expiry(),
                    Token::Flow(key) => self.flows.reply(&mut self.ring, key, event.flags),
                    Token::UdpListener(index) => self.flows.receive(&mut self.ring, index),
                    Token::Sent(_) | Token::Relayed(_) => {}
                }
            }
            if self.has_flows {
                self.flows.collect(&mut self.ring);
            }
            self.sessions.resume();
            self.sessions.expire();
            self.acceptors.end_round(self.clock.now());
            if woken || self.handle().has_commands() || !self.commands.is_empty() {
                self.run_commands();
            }
            // Must follow the eventfd read, so that a slot freed later causes another wake-up.
            self.sessions.assign_free_slots();
            self.sessions.resume_leased();
            if self.inspections.has_waiting() {
                self.inspect();
            }
            if self.has_flows {
                self.end_udp_round();
            }
            self.queue_submissions();
            self.end_round();
        }
        self.closed_at_finish
    }

    /// Waits for work and returns the ready epoll events.
    fn wait<'a>(&mut self, events: &'a mut [MaybeUninit<epoll::Event>; EVENTS]) -> &'a mut [epoll::Event] {
        let mut longest = self.longest_wait();
        if self.ring.as_mut().is_some_and(|ring| self.flows.waits_in_ring(ring))
            || self.sessions.streams.waits_in_ring()
            || self.acceptors.waits_in_ring()
        {
            if !self.wait_in_ring(longest) {
                return &mut [];
            }
            longest = Duration::ZERO;
        }
        let at_once = longest.is_zero().then(Timespec::default);
        if at_once.is_none() {
            self.alarm.set(self.clock.now(), longest);
        }
        match epoll::wait(&*self.epoll, events.as_mut_slice(), at_once.as_ref()) {
            Ok((ready, _)) => ready,
            Err(Errno::INTR) => &mut [],
            Err(errno) => panic!("epoll_wait failed: {errno}"),
        }
    }

    /// Handles TCP completions. `events` is the number of epoll events in this round.
    fn handle_completions(&mut self, events: usize) {
        if let Some(Reactor {
            ring,
            streams: completions,
            ..
        }) = &mut self.ring
        {
            self.sessions.streams.begin_round(events + completions.len());
            if self.sessions.streams.waits_in_ring() {
                RingRelay {
                    sessions: &mut self.sessions,
                    ring,
                }
                .handle_completions(completions);
            }
            debug_assert!(
                completions.is_empty(),
                "io_uring returned a completion for an unknown connection"
            );
            if self.acceptors.has_multishot() {
                self.acceptors.handle_completions(ring, &mut self.sessions);
            }
        }
    }

    /// Queues this round's TCP operations in the ring.
    fn queue_submissions(&mut self) {
        if (self.acceptors.has_multishot() || self.sessions.streams.has_ring_work())
            && let Some(Reactor { ring, .. }) = &mut self.ring
        {
            self.acceptors.queue_submissions(ring, &self.sessions);
            RingRelay {
                sessions: &mut self.sessions,
                ring,
            }
            .queue_submissions();
        }
    }

    /// Waits until no TCP session is left in the ring.
    fn drain_ring(&mut self) {
        while self.sessions.streams.waits_in_ring() {
            self.queue_submissions();
            self.wait_in_ring(POLL_INTERVAL);
            self.handle_completions(0);
        }
    }

    fn has_completions(&self) -> bool {
        self.flows.has_ended_receives() || self.ring.as_ref().is_some_and(Reactor::has_completions)
    }

    /// Submits the last round's operations and waits with the same call, so its buffers are given back after the wait.
    /// Returns whether the epoll instance has events.
    fn wait_in_ring(&mut self, longest: Duration) -> bool {
        let Some(reactor) = &mut self.ring else { return true };
        reactor.wait(
            &self.epoll,
            if self.flows.has_ended_receives() {
                Duration::ZERO
            } else {
                longest
            },
        );
        self.flows.after_submit(&mut self.ring);
        self.ring.as_mut().is_none_or(Reactor::take_epoll_ready)
    }

    fn handle(&self) -> &WorkerHandle {
        &self.shared.workers[self.worker_index]
    }

    /// How long to wait for events.
    fn longest_wait(&self) -> Duration {
        let now = self.clock.now();
        let deadlines: [Option<Micros>; 6] = [
            Some(now.after(IDLE_HEARTBEAT)),
            self.sessions.next_deadline(),
            self.sessions.stats.flush_deadline(),
            self.acceptors.next_resume(),
            self.idle_trim.deadline(),
            self.has_flows.then(|| self.flows.next_deadline()).flatten(),
        ];
        let waiting = self.sessions.has_waiting()
            || self.acceptors.has_waiting()
            || self.flows.has_waiting(self.ring.as_ref())
            || self.inspections.has_waiting();
        match deadlines.into_iter().flatten().min() {
            Some(deadline) if !waiting => deadline.since(now),
            Some(_) | None => Duration::ZERO,
        }
    }

    /// The next command, if it can run now.
    fn next_command(&mut self) -> Option<WorkerCommand> {
        let is_due = match self.commands.front()? {
            WorkerCommand::Plan(change) => self.acceptors.cancel_multishot(|socket| change.closes(socket)),
            WorkerCommand::Quiesce | WorkerCommand::Finish => self.acceptors.cancel_multishot(|_| true),
            WorkerCommand::Upgrade(command) => {
                !matches!(command, UpgradeCommand::Freeze { .. }) || self.acceptors.cancel_multishot(|_| true)
            }
            WorkerCommand::Listen(..) | WorkerCommand::Inspect(_) => true,
        };
        if is_due { self.commands.pop_front() } else { None }
    }

    #[inline(never)]
    fn run_commands(&mut self) {
        self.has_flows = true;
        self.commands.extend(self.handle().take_commands());
        self.sessions.update_leases();
        self.acceptors.take_passed(&mut self.sessions);
        while let Some(command) = self.next_command() {
            match command {
                WorkerCommand::Plan(change) => {
                    // Otherwise a deleted route's last counts could go to a new route with its name.
                    self.sessions.stats.flush();
                    if !self.quiescing {
                        self.acceptors.adopt(&change, &mut self.sessions);
                        self.flows.adopt(&mut self.ring, &change);
                    }
                    self.handle().plan_taken();
                    self.shared.inbox.notify();
                }
                WorkerCommand::Listen(socket, sockets) => {
                    if !self.quiescing {
                        match socket.protocol {
                            Protocol::Tcp => self.acceptors.listen(socket, sockets, &self.sessions),
                            Protocol::Udp => self.flows.listen(&mut self.ring, socket, sockets),
                        }
                    }
                }
                WorkerCommand::Inspect(request) => self.inspections.push(request),
                WorkerCommand::Upgrade(command) => self.run_upgrade(command),
                WorkerCommand::Quiesce => {
                    self.quiescing = true;
                    self.acceptors.close_all(&mut self.sessions);
                    self.flows.quiesce();
                }
                WorkerCommand::Finish => {
                    self.acceptors.close_all(&mut self.sessions);
                    self.closed_at_finish += (self.sessions.count() + self.flows.count()) as u64;
                    self.sessions.kill_all(CloseReason::NodeShutdown);
                    self.drain_ring();
                    self.sessions.stats.flush();
                    self.flows.finish(&mut self.ring);
                    self.finished = true;
                }
            }
        }
        if !self.quiescing && !self.finished {
            self.handle().accepted.open(self.handle().plans_taken());
        }
        self.flows.take_handed(&mut self.ring);
    }

    /// Ends the round for UDP, and notifies the control thread when the scan of a new plan is done.
    #[inline(never)]
    fn end_udp_round(&mut self) {
        self.flows.end_round(&mut self.ring);
        self.handle().set_udp_descriptors(self.flows.descriptors());
        if !self.flows.is_scanning() && self.handle().mark_plan_scanned() {
            self.shared.inbox.notify();
        }
        self.has_flows = !self.flows.is_idle(self.ring.as_ref());
    }

    /// Ends the round: flushes counters and log lines, trims memory, and reports when the last session has closed.
    fn end_round(&mut self) {
        self.handle().set_tcp_descriptors(self.sessions.descriptors());
        let now = self.clock.now();
        let sessions = self.sessions.tidy(now);
        let flows = self.flows.tidy(now);
        self.handle().set_record_bytes(sessions + flows);
        if self.idle_trim.is_due(now) {
            self.release_buffers();
        }
        if self
            .sessions
            .stats
            .flush_deadline()
            .is_some_and(|deadline| deadline <= self.clock.now())
        {
            self.sessions.flush_stats();
        }
        if self.quiescing && self.shared.sessions.load(Ordering::Acquire) == 0 {
            self.shared.inbox.notify();
        }
    }
}

/// The ring of this thread, where the driver is io_uring.
fn ring(shared: &Shared) -> Option<Ring> {
    if shared.driver.driver != Driver::IoUring {
        return None;
    }
    let ring = Ring::new().inspect_err(|error| {
        shared.metrics.rings_missing.increment(1);
        tracing::warn!(%error, "failed to set up io_uring on this worker thread; falling back to epoll");
    });
    ring.ok()
}

#[cfg(test)]
mod tests;
