//! Inbound and outbound PROXY headers, tested with every driver on real sockets.

mod datagrams;
mod fixture;
mod inbound;
mod outbound;
mod with_tls;
