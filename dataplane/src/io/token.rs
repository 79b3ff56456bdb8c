//! The user data of epoll events and io_uring completions.

use crate::core::session::Side;
use crate::core::slab::Key;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Token {
    /// A socket of a session.
    Session(Key, Side),
    /// A TCP listening socket, by index.
    Listener(u32),
    /// The eventfd that signals commands and handed-over datagrams.
    Wake,
    /// The timerfd.
    Alarm,
    /// The socket of a UDP flow.
    Flow(Key),
    /// A UDP listener socket, by index.
    UdpListener(u32),
    /// A UDP send in the ring, by number.
    Sent(u32),
    /// A TCP send in the ring, by number.
    Relayed(u32),
}

/// The low bits hold the token's kind.
const KIND_BITS: u32 = 3;
/// The bits of the index, far more than a worker needs.
const INDEX_MASK: u64 = (1 << (32 - KIND_BITS)) - 1;

impl Token {
    pub(crate) fn encode(self) -> u64 {
        let (kind, index, generation) = match self {
            Token::Session(key, Side::Client) => (0, key.index, key.generation),
            Token::Session(key, Side::Endpoint) => (1, key.index, key.generation),
            Token::Listener(index) => (2, index, 0),
            Token::Wake => (3, 0, 0),
            Token::Alarm => (3, 1, 0),
            Token::Flow(key) => (4, key.index, key.generation),
            Token::UdpListener(index) => (5, index, 0),
            Token::Sent(number) => (6, number, 0),
            Token::Relayed(number) => (7, number, 0),
        };
        u64::from(generation) << 32 | (u64::from(index) & INDEX_MASK) << KIND_BITS | kind
    }

    pub(crate) fn decode(user_data: u64) -> Token {
        let index = ((user_data >> KIND_BITS) & INDEX_MASK) as u32;
        let key = Key {
            index,
            generation: (user_data >> 32) as u32,
        };
        match user_data & ((1 << KIND_BITS) - 1) {
            0 => Token::Session(key, Side::Client),
            1 => Token::Session(key, Side::Endpoint),
            2 => Token::Listener(index),
            3 if index == 1 => Token::Alarm,
            4 => Token::Flow(key),
            5 => Token::UdpListener(index),
            6 => Token::Sent(index),
            7 => Token::Relayed(index),
            _ => Token::Wake,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip() {
        let key = Key {
            index: (1 << 29) - 1,
            generation: u32::MAX,
        };
        for token in [
            Token::Session(key, Side::Client),
            Token::Session(key, Side::Endpoint),
            Token::Session(
                Key {
                    index: 0,
                    generation: 0,
                },
                Side::Client,
            ),
            Token::Listener(77),
            Token::Flow(key),
            Token::UdpListener(78),
            Token::Sent(79),
            Token::Relayed(80),
            Token::Wake,
            Token::Alarm,
        ] {
            assert_eq!(Token::decode(token.encode()), token);
        }
    }
}
