//! Limits UDP amplification.
//!
//! A small request with a spoofed source can reflect a large reply at a victim. A protocol-agnostic relay cannot
//! validate the source, so a flow gets at most `ratio` reply bytes per request byte.
//!
//! If endpoints validate clients themselves, the limit can be lifted after a number of exchanges, which are datagrams
//! that follow a reply. Exchanges alone prove nothing, because a spoofer can keep sending without seeing replies.

use guideway_plan::plan::Amplification as Bound;

/// One flow's request and reply counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Amplification {
    bound: Bound,
    received: u64,
    answered: u64,
    exchanges: u32,
    /// An answer has gone out since the last datagram came.
    awaits: bool,
}

impl Amplification {
    /// A flow that has sent nothing yet.
    pub fn new(bound: Bound) -> Amplification {
        Amplification {
            bound,
            received: 0,
            answered: 0,
            exchanges: 0,
            awaits: false,
        }
    }

    /// Changes the limit and keeps the counters.
    #[must_use]
    pub fn under(self, bound: Bound) -> Amplification {
        Amplification { bound, ..self }
    }

    /// Everything but the bound, for an in-place upgrade.
    pub(crate) fn counters(&self) -> (u64, u64, u32, bool) {
        (self.received, self.answered, self.exchanges, self.awaits)
    }

    pub(crate) fn restore(&mut self, counters: (u64, u64, u32, bool)) {
        (self.received, self.answered, self.exchanges, self.awaits) = counters;
    }

    /// Counts bytes from the client.
    pub fn asked(&mut self, bytes: usize) {
        self.received = self.received.saturating_add(bytes as u64);
        if std::mem::take(&mut self.awaits) {
            self.exchanges = self.exchanges.saturating_add(1);
        }
    }

    /// Returns how many reply bytes may be sent, in whole leading datagrams of size `segment`, and counts them.
    pub fn answer(&mut self, bytes: usize, segment: Option<u16>) -> usize {
        let proved = self.bound.proved_after > 0 && self.exchanges >= self.bound.proved_after;
        let passed = if proved {
            bytes
        } else {
            whole(self.room(), bytes, segment)
        };
        self.answered = self.answered.saturating_add(passed as u64);
        self.awaits |= passed > 0;
        passed
    }

    fn room(&self) -> u64 {
        let most = self.received.saturating_mul(u64::from(self.bound.ratio));
        most.saturating_sub(self.answered)
    }
}

/// How many of `bytes` fit into `room`, in whole datagrams of size `segment`.
pub fn whole(room: u64, bytes: usize, segment: Option<u16>) -> usize {
    let room = usize::try_from(room).unwrap_or(usize::MAX);
    match segment {
        _ if bytes <= room => bytes,
        Some(segment) if segment > 0 => room - room % usize::from(segment),
        Some(_) | None => 0,
    }
}

#[cfg(test)]
mod tests {
    use guideway_plan::values::AmplificationGuard;

    use super::*;

    fn flow(ratio: u32, proved_after: u32) -> Amplification {
        Amplification::new(Bound { ratio, proved_after })
    }

    #[test]
    fn replies_are_limited_by_ratio() {
        // Typical request and reply sizes: DNS ANY, NTP monlist, memcached stats, an ordinary DNS and NTP.
        for (question, answers, passed) in [
            (64, vec![4096], 0),
            (234, vec![482; 100], 482),
            (15, vec![1400; 500], 0),
            (40, vec![100], 100),
            (48, vec![48], 48),
        ] {
            let mut flow = flow(3, 8);
            flow.asked(question);
            let sum: usize = answers.into_iter().map(|answer| flow.answer(answer, None)).sum();
            assert_eq!(sum, passed, "a request of {question} bytes");
            assert!(sum <= 3 * question);
        }
    }

    #[test]
    fn repeated_requests_do_not_lift_limit() {
        // NTP monlist from one forged address and port.
        let mut flow = Amplification::new(AmplificationGuard::default().bound());
        let (mut asked, mut answered) = (0, 0);
        for _ in 0..1000 {
            flow.asked(234);
            asked += 234;
            answered += (0..100).map(|_| flow.answer(482, None)).sum::<usize>();
            assert!(answered <= 3 * asked, "{answered} bytes for {asked}");
        }
    }

    #[test]
    fn limit_change_keeps_counters() {
        let mut flow = flow(10, 0);
        flow.asked(100);
        assert_eq!(flow.answer(900, None), 900);
        let mut flow = flow.under(Bound {
            ratio: 5,
            proved_after: 0,
        });
        assert_eq!(flow.answer(1, None), 0);
        flow.asked(100);
        assert_eq!(flow.answer(100, None), 100);
    }

    #[test]
    fn batch_is_truncated_to_whole_datagrams() {
        let mut flow = flow(10, 0);
        flow.asked(25);
        assert_eq!(flow.answer(1000, Some(60)), 240);
        assert_eq!(flow.answer(1000, Some(60)), 0);
        assert_eq!(flow.answer(10, Some(60)), 10, "the last segment may be shorter");
        assert_eq!(flow.answer(1, None), 0);
    }

    #[test]
    fn exchanges_lift_limit_if_configured() {
        let mut flow = flow(1, 3);
        for _ in 0..3 {
            flow.asked(10);
            assert_eq!((flow.answer(10, None), flow.answer(1, None)), (10, 0));
        }
        // The fourth datagram is the third exchange.
        flow.asked(10);
        assert_eq!(flow.answer(60_000, None), 60_000);
    }

    #[test]
    fn limit_stays_without_exchanges_or_threshold() {
        let mut silent = flow(1, 3);
        (0..100).for_each(|_| silent.asked(1));
        assert_eq!(silent.answer(101, None), 0);
        let mut strict = flow(1, 0);
        for _ in 0..2000 {
            strict.asked(10);
            assert_eq!((strict.answer(11, None), strict.answer(10, None)), (0, 10));
        }
    }
}
