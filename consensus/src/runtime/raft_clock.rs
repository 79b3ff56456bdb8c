//! The monotonic clock that openraft runs on. It can be slowed down, which stretches every Raft timeout by the same
//! factor.
//!
//! openraft fixes its timeouts when it starts, and derives its RPC timeouts and the leader lease from them. Slowing its
//! clock changes them all without a restart. Safety does not depend on this clock: reads use ReadIndex, not the lease.
//!
//! openraft reads the time through a static function, so the clock belongs to the process. If a process runs several
//! nodes, as tests do, the largest factor applies.

use std::collections::BTreeMap;
use std::future::Future;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::{AsyncRuntime, OptionalSend, TokioRuntime};
use tokio::time::Instant;

static CLOCK: Mutex<Clock> = Mutex::new(Clock::new());

/// The factor by which Raft's timeouts are stretched now.
pub(crate) fn scale() -> u32 {
    clock().scale()
}

/// One node's request for a factor, withdrawn on drop.
#[derive(Debug)]
pub(crate) struct ScaleRequest(u32);

impl ScaleRequest {
    pub(crate) fn new(scale: u32) -> ScaleRequest {
        clock().add(scale, Instant::now());
        ScaleRequest(scale)
    }

    pub(crate) fn scale(&self) -> u32 {
        self.0
    }
}

impl Drop for ScaleRequest {
    fn drop(&mut self) {
        clock().remove(self.0, Instant::now());
    }
}

fn clock() -> MutexGuard<'static, Clock> {
    CLOCK.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Raft time as a continuous, piecewise linear function of real time.
struct Clock {
    /// Real time and Raft time when the factor last changed. They are equal until then.
    anchor: Option<(Instant, Instant)>,
    /// How many nodes request each factor above 1.
    requests: BTreeMap<u32, usize>,
}

impl Clock {
    const fn new() -> Clock {
        Clock {
            anchor: None,
            requests: BTreeMap::new(),
        }
    }

    fn scale(&self) -> u32 {
        self.requests.last_key_value().map_or(1, |(scale, _)| *scale)
    }

    fn read(&self, now: Instant) -> Instant {
        self.anchor.map_or(now, |(real, raft)| {
            raft + now.saturating_duration_since(real) / self.scale()
        })
    }

    fn add(&mut self, scale: u32, now: Instant) {
        if scale > 1 {
            self.anchor = Some((now, self.read(now)));
            *self.requests.entry(scale).or_default() += 1;
        }
    }

    fn remove(&mut self, scale: u32, now: Instant) {
        if let Some(count) = self.requests.get(&scale).copied() {
            self.anchor = Some((now, self.read(now)));
            self.requests.insert(scale, count - 1);
            self.requests.retain(|_, count| *count > 0);
        }
    }
}

/// A reading of the Raft clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RaftInstant(Instant);

impl openraft::Instant for RaftInstant {
    fn now() -> RaftInstant {
        // Real time is read under the lock, so that readings are monotonic across a change of the factor.
        let clock = clock();
        RaftInstant(clock.read(Instant::now()))
    }

    fn checked_add(&self, duration: Duration) -> Option<RaftInstant> {
        self.0.checked_add(duration).map(RaftInstant)
    }

    fn checked_sub(&self, duration: Duration) -> Option<RaftInstant> {
        self.0.checked_sub(duration).map(RaftInstant)
    }
}

impl RaftInstant {
    fn remaining(self) -> Duration {
        self - <RaftInstant as openraft::Instant>::now()
    }
}

impl Add<Duration> for RaftInstant {
    type Output = RaftInstant;

    fn add(self, duration: Duration) -> RaftInstant {
        RaftInstant(self.0 + duration)
    }
}

impl AddAssign<Duration> for RaftInstant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += duration;
    }
}

impl Sub<Duration> for RaftInstant {
    type Output = RaftInstant;

    fn sub(self, duration: Duration) -> RaftInstant {
        RaftInstant(self.0 - duration)
    }
}

impl SubAssign<Duration> for RaftInstant {
    fn sub_assign(&mut self, duration: Duration) {
        self.0 -= duration;
    }
}

impl Sub for RaftInstant {
    type Output = Duration;

    fn sub(self, earlier: RaftInstant) -> Duration {
        self.0.saturating_duration_since(earlier.0)
    }
}

/// Tokio with the Raft clock. A timer keeps the factor that was in force when it was set.
#[derive(Debug)]
pub(crate) struct ScaledRuntime(TokioRuntime);

impl AsyncRuntime for ScaledRuntime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = RaftInstant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        tokio::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        tokio::time::sleep(duration.saturating_mul(scale()))
    }

    fn sleep_until(deadline: RaftInstant) -> Self::Sleep {
        Self::sleep(deadline.remaining())
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        tokio::time::timeout(duration.saturating_mul(scale()), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: RaftInstant, future: F) -> Self::Timeout<R, F> {
        Self::timeout(deadline.remaining(), future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        error.is_panic()
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> ScaledRuntime {
        ScaledRuntime(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_is_continuous_and_uses_largest_factor() {
        let (mut clock, start) = (Clock::new(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(clock.read(at(10)), at(10));
        clock.add(10, at(10));
        clock.add(2, at(20));
        assert_eq!(clock.read(at(30)), at(12));
        clock.remove(10, at(30));
        assert_eq!(clock.read(at(40)), at(17));
        clock.remove(2, at(40));
        assert_eq!((clock.read(at(50)), clock.scale()), (at(27), 1));
    }
}
