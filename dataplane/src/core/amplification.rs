//! How much is answered to a UDP client that may not be who it says it is.
//!
//! A small question with a forged source address has a large answer sent to whoever has that address. A relay cannot ask
//! the client to prove itself, since it has no word of its own in anyone's protocol. So a flow is answered at most `ratio`
//! bytes for each byte it has sent.
//!
//! Where endpoints make sure themselves of who asks, the bound can end after so many exchanges: datagrams that come after an
//! answer to those before. They prove nothing by themselves: who forges an address can send on without seeing an answer.

use guideway_model::plan::Amplification as Bound;

/// What one flow has asked and been answered.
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

    /// The same flow under another bound.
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

    /// The client has sent this many bytes.
    pub fn asked(&mut self, bytes: usize) {
        self.received = self.received.saturating_add(bytes as u64);
        if std::mem::take(&mut self.awaits) {
            self.exchanges = self.exchanges.saturating_add(1);
        }
    }

    /// How many of these bytes, which are cut into datagrams of `segment` bytes, may be answered: whole datagrams, from the
    /// first on.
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

/// How many of these bytes there is room for, in whole datagrams of `segment` bytes.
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
    use guideway_model::resource::AmplificationGuard;

    use super::*;

    fn flow(ratio: u32, proved_after: u32) -> Amplification {
        Amplification::new(Bound { ratio, proved_after })
    }

    #[test]
    fn no_more_is_answered_than_the_ratio_allows() {
        // Sizes of question and answer as they are met: DNS ANY, NTP monlist, memcached stats, an ordinary DNS and NTP.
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
            assert_eq!(sum, passed, "a question of {question} bytes");
            assert!(sum <= 3 * question);
        }
    }

    #[test]
    fn who_asks_the_same_again_and_again_proves_nothing_by_it() {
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
    fn another_bound_holds_for_all_that_was_asked_and_answered() {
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
    fn a_piece_is_answered_as_far_as_there_is_room() {
        let mut flow = flow(10, 0);
        flow.asked(25);
        assert_eq!(flow.answer(1000, Some(60)), 240);
        assert_eq!(flow.answer(1000, Some(60)), 0);
        assert_eq!(
            flow.answer(10, Some(60)),
            10,
            "the last datagram of a piece may be shorter"
        );
        assert_eq!(flow.answer(1, None), 0);
    }

    #[test]
    fn a_flow_that_goes_on_is_bounded_no_more_where_that_is_wanted() {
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
    fn datagrams_without_answers_prove_nothing_and_neither_does_time_without_a_limit() {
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
