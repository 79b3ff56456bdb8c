//! Inbound and outbound PROXY headers, tested with every driver on real sockets.

mod arriving;
mod datagrams;
mod leading;
mod scene;
mod secured;
