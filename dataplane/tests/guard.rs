//! Admission control, tested on real sockets.

mod accept_limits;
mod clients;
mod datagrams;
mod fair_share;
mod flood;
mod limits;
mod slots;
mod sources;
mod tls;
