//! Admission control, tested on real sockets.

mod datagrams;
mod fair_share;
mod flood;
mod limits;
mod places;
mod sources;
mod tls;
mod visitor;
