//! The timerfd that ends a worker's epoll wait at a deadline.
//!
//! A wait with a timeout sets a timer of the kernel and takes it back, for each message of a thread that has little to do. This
//! one stays set over many waits, and may ring for a deadline that has gone meanwhile.

use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::Errno;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};

use crate::core::time::Micros;
use crate::io::token::Token;

/// A timer in an epoll instance.
#[derive(Debug)]
pub(crate) struct Alarm {
    timer: OwnedFd,
    /// When it rings; `None` if it has.
    due: Option<Micros>,
}

impl Alarm {
    pub(crate) fn new(epoll: &OwnedFd) -> Result<Alarm, Errno> {
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        // Each time it rings is an edge, so it need not be read.
        let events = EventFlags::IN | EventFlags::ET;
        epoll::add(epoll, &timer, EventData::new_u64(Token::Alarm.encode()), events)?;
        Ok(Alarm { timer, due: None })
    }

    /// Has it ring after `longest`, which is not zero, or sooner.
    pub(crate) fn set(&mut self, now: Micros, longest: Duration) {
        let deadline = now.after(longest);
        if self.due.is_some_and(|due| due <= deadline) {
            return;
        }
        let once = Itimerspec {
            it_interval: Timespec::default(),
            it_value: Timespec::try_from(longest).unwrap_or(Timespec { tv_sec: 1, tv_nsec: 0 }),
        };
        if let Err(errno) = timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once) {
            panic!("timerfd_settime failed: {errno}");
        }
        self.due = Some(deadline);
    }

    /// Its event has come: the next wait has to set it again.
    pub(crate) fn note_ringing(&mut self) {
        self.due = None;
    }
}
