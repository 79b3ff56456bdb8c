//! Whom a listener serves, and how much of it, with real sockets.

mod datagrams;
mod fair_share;
mod flood;
mod limits;
mod places;
mod sources;
mod tls;
mod visitor;
