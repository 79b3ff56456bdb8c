//! The timerfd that ends a worker's epoll wait at a deadline.
//!
//! An epoll timeout arms and cancels a kernel timer on every wait, which on a quiet worker is every message. This timer
//! stays armed across waits, and may fire for an obsolete deadline.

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
    /// The armed deadline; `None` after it has fired.
    due: Option<Micros>,
}

impl Alarm {
    pub(crate) fn new(epoll: &OwnedFd) -> Result<Alarm, Errno> {
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        // Each expiry is an edge, so the timerfd need not be read.
        let events = EventFlags::IN | EventFlags::ET;
        epoll::add(epoll, &timer, EventData::new_u64(Token::Alarm.encode()), events)?;
        Ok(Alarm { timer, due: None })
    }

    /// Makes the timer fire within `longest`, which must not be zero.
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

    /// Records an expiry, so that the next wait rearms the timer.
    pub(crate) fn on_expiry(&mut self) {
        self.due = None;
    }
}
