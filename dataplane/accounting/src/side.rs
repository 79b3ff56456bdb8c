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
