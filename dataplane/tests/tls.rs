//! What TLS ports do, asked of every driver with real sockets and real TLS.

mod clients;
mod hello;
mod passthrough;
mod reencrypt;
mod terminate;
mod watched;
