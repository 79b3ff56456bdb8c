//! The term of a flow, which orders the nodes' claims to it. Pure.

use crate::abi::{Flow, PackedTerm};

/// The bit of a [`PackedTerm`] for [`Intent::Close`]. The others count the takeovers.
const CLOSING: u32 = 1 << 31;

/// A claim to close a flow beats every claim to carry it. Otherwise the later takeover wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Term {
    intent: Intent,
    takeovers: u32,
}

/// Why a node has claimed a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Intent {
    Carry,
    /// It is about to close the flow. Packets do not take such a flow over.
    Close,
}

impl Term {
    /// Of the node that has created the flow.
    pub(crate) const FIRST: Term = Term {
        intent: Intent::Carry,
        takeovers: 0,
    };

    /// The term of a claim that beats this one, and so keeps an intent to close.
    pub(crate) fn next(self, intent: Intent) -> Term {
        Term {
            intent: intent.max(self.intent),
            takeovers: (self.takeovers + 1).min(!CLOSING),
        }
    }

    pub(crate) fn intent(self) -> Intent {
        self.intent
    }

    pub(crate) fn pack(self) -> PackedTerm {
        match self.intent {
            Intent::Carry => PackedTerm(self.takeovers),
            Intent::Close => PackedTerm(self.takeovers | CLOSING),
        }
    }
}

impl PackedTerm {
    pub(crate) fn unpack(self) -> Term {
        Term {
            intent: if self.0 & CLOSING == 0 {
                Intent::Carry
            } else {
                Intent::Close
            },
            takeovers: self.0 & !CLOSING,
        }
    }
}

impl Flow {
    pub(crate) fn was_taken_over(&self) -> bool {
        self.term.unpack() != Term::FIRST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_keep_their_bytes_and_are_ordered_like_them() {
        let carried = Term::FIRST.next(Intent::Carry);
        let closing = Term::FIRST.next(Intent::Close);
        let terms = [
            Term::FIRST,
            carried,
            carried.next(Intent::Carry),
            closing,
            closing.next(Intent::Carry),
        ];
        let words = [0, 1, 2, 0x8000_0001, 0x8000_0002].map(PackedTerm);
        assert_eq!(terms.map(Term::pack), words);
        assert_eq!(words.map(PackedTerm::unpack), terms);
        assert!(terms.is_sorted());
    }

    #[test]
    fn takeovers_do_not_overflow_into_the_intent() {
        for last in [0x7fff_ffff, u32::MAX].map(PackedTerm) {
            assert_eq!(last.unpack().next(Intent::Carry).pack(), last);
        }
    }
}
