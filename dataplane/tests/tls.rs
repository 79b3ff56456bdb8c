//! Ports that are shared by name, tested with every driver on real sockets.

mod clients;
mod hello;
mod passthrough;
mod plain_http;
mod reencrypt;
mod terminate;
mod watched;
