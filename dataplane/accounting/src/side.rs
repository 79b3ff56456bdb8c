//! The two sides of a session.

/// One of the two connections of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// Accepted from the client.
    Client,
    /// Made to the endpoint.
    Endpoint,
}

impl Side {
    /// Both, in the order of their indexes.
    pub const BOTH: [Side; 2] = [Side::Client, Side::Endpoint];

    /// A pair of counts that has `count` for this side, and 0 for the other.
    #[inline]
    pub const fn share(self, count: u64) -> [u64; 2] {
        match self {
            Side::Client => [count, 0],
            Side::Endpoint => [0, count],
        }
    }

    /// The opposite side.
    #[inline]
    pub const fn other(self) -> Side {
        match self {
            Side::Client => Side::Endpoint,
            Side::Endpoint => Side::Client,
        }
    }

    /// 0 or 1, for arrays of two.
    #[inline]
    pub const fn index(self) -> usize {
        self as usize
    }
}
