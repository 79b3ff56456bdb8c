//! Measures the current rate of a session as its bytes pass, so that the rate never depends on who has asked before.

use std::time::Duration;

/// The shortest window, in milliseconds. A rate covers the last complete window and the open one.
const WINDOW: u32 = 1000;
/// A session that has been silent for longer has no rate.
const SILENCE: u32 = 2500;
/// Clocks that are read a moment apart can give a time before the last one.
const DISORDER: u32 = 60_000;

/// The bytes of the last one to two seconds. A window ends with a transfer, so a periodic sender gets its exact rate.
///
/// It takes 24 bytes. Its times are milliseconds of a monotonic clock, and wrap around.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct RateMeter {
    /// The start of the open window.
    opened: u32,
    /// The time from then to the last transfer.
    open_length: u16,
    complete_length: u16,
    /// From the client and from the endpoint.
    open: [f32; 2],
    complete: [f32; 2],
}

impl RateMeter {
    /// The usual time that a rate covers.
    pub const SPAN: Duration = Duration::from_secs(2);

    /// A meter for a session whose bytes up to `now_ms` are not to count.
    pub fn starting_at(now_ms: u64) -> RateMeter {
        RateMeter {
            opened: wrapped(now_ms),
            ..RateMeter::default()
        }
    }

    /// A meter for a session whose client has just sent its first bytes.
    pub fn with_first(now_ms: u64, bytes: u64) -> RateMeter {
        let mut meter = RateMeter::default();
        meter.complete_window(wrapped(now_ms), WINDOW, [bytes as f32, 0.0]);
        meter
    }

    /// Counts the bytes from the client and from the endpoint that have passed since the last call, the last of them at `now_ms`.
    #[inline]
    pub fn add(&mut self, now_ms: u64, bytes: [u64; 2]) {
        let bytes = bytes.map(|bytes| bytes as f32);
        let Some(elapsed) = self.elapsed(now_ms) else {
            return self.complete_window(wrapped(now_ms), WINDOW, bytes);
        };
        self.open = [self.open[0] + bytes[0], self.open[1] + bytes[1]];
        self.open_length = u16::try_from(elapsed).unwrap_or(u16::MAX);
        if elapsed >= WINDOW {
            self.complete_window(self.opened.wrapping_add(elapsed), elapsed, self.open);
        }
    }

    /// Bytes per second from the client and from the endpoint.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "rates are positive, and the cast saturates"
    )]
    pub fn rates(&self, now_ms: u64) -> [u64; 2] {
        let Some(elapsed) = self.elapsed(now_ms) else {
            return [0; 2];
        };
        // A pause counts once it is longer than a window.
        let open_length = elapsed.saturating_sub(WINDOW).max(self.open_length.into());
        let seconds = f64::from((u32::from(self.complete_length) + open_length).max(WINDOW)) / 1000.0;
        [0, 1].map(|side| (f64::from(self.complete[side] + self.open[side]) / seconds).round() as u64)
    }

    /// The age of the open window; `None` before the first transfer, and after a silence.
    #[inline]
    fn elapsed(&self, now_ms: u64) -> Option<u32> {
        if (self.opened, self.open_length, self.complete_length) == (0, 0, 0) {
            return None;
        }
        let last = u32::from(self.open_length);
        match wrapped(now_ms).wrapping_sub(self.opened).wrapping_sub(last) {
            pause @ ..=SILENCE => Some(last + pause),
            pause if pause > u32::MAX - DISORDER => Some(last),
            _ => None,
        }
    }

    fn complete_window(&mut self, end: u32, length: u32, bytes: [f32; 2]) {
        *self = RateMeter {
            opened: end,
            complete_length: u16::try_from(length).unwrap_or(u16::MAX),
            complete: bytes,
            ..RateMeter::default()
        };
    }
}

#[inline]
fn wrapped(milliseconds: u64) -> u32 {
    (milliseconds & 0xffff_ffff) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends `bytes` every `period` during `times`, and returns the rate at each tenth of a second.
    fn send(meter: &mut RateMeter, times: std::ops::Range<u64>, period: u64, bytes: u64) -> Vec<u64> {
        let mut rates = Vec::new();
        for now in times.step_by(10) {
            if now % period == 0 && bytes > 0 {
                meter.add(now, [bytes, 0]);
            }
            rates.extend((now % 100 == 0).then(|| meter.rates(now)[0]));
        }
        rates
    }

    #[test]
    fn steady_sender_has_its_exact_rate_whenever_it_is_asked() {
        for period in [10, 100, 500, 1000] {
            // The clock wraps around after 7 s.
            let start = 4_294_960_000;
            let rates = send(&mut RateMeter::default(), start..start + 20_000, period, period * 1000);
            assert!(rates[20..].iter().all(|rate| *rate == 1_000_000), "{period}: {rates:?}");
        }
    }

    #[test]
    fn rate_forgets_the_past_within_three_seconds() {
        let mut meter = RateMeter::default();
        send(&mut meter, 10_000..70_000, 100, 100_000_000);
        assert!(
            send(&mut meter, 70_000..80_000, 100, 10)[20..]
                .iter()
                .all(|rate| *rate == 100)
        );
        assert!(
            send(&mut meter, 80_000..90_000, 100, 0)[25..]
                .iter()
                .all(|rate| *rate == 0)
        );
        let next_day = 86_400_000;
        assert!(
            send(&mut meter, next_day..next_day + 5000, 100, 500)[10..]
                .iter()
                .all(|rate| *rate == 5000)
        );
    }

    #[test]
    fn time_before_the_last_transfer_counts_as_that_of_the_transfer() {
        let mut meter = RateMeter::starting_at(10_000);
        meter.add(10_500, [300, 0]);
        meter.add(9_900, [0, 70]);
        assert_eq!([meter.rates(10_490), meter.rates(10_500)], [[300, 70]; 2]);
    }
}
