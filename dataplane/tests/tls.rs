//! TLS ports, tested with every driver on real sockets.

mod clients;
mod hello;
mod passthrough;
mod reencrypt;
mod terminate;
mod watched;
