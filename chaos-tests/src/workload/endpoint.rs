//! In-process TCP echo servers that send their label first.

mod standalone;

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};

pub use standalone::{EndpointProcess, serve_all};

use super::listen;
use super::stream::Stream;
use crate::backlog;

/// A server that greets each connection with its label and a line feed, then echoes until end of stream.
///
/// Dropping it closes its port, and leaves connections to their clients.
#[derive(Debug)]
pub struct Endpoint {
    label: String,
    address: SocketAddr,
    server: listen::Tcp,
}

const BUFFER_BYTES: usize = 256 * 1024;

impl Endpoint {
    /// Serves on a free port of `address`.
    pub fn start(label: &str, address: impl Into<IpAddr>) -> Endpoint {
        Endpoint::start_at(label, SocketAddr::new(address.into(), 0))
    }

    /// Listens on this address, which an earlier endpoint may have used.
    pub fn start_at(label: &str, place: SocketAddr) -> Endpoint {
        let listener = backlog::bind(place).expect("the block's addresses have free ports");
        let greeting = format!("{label}\n");
        Endpoint {
            label: label.to_owned(),
            address: listener.local_addr().expect("a bound socket has an address"),
            server: listen::Tcp::start(listener, move |stream, _| serve(stream, &greeting)),
        }
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The label that it sends first.
    pub fn label(&self) -> &str {
        &self.label
    }

    /// Connections accepted so far.
    pub fn accepted(&self) -> u64 {
        self.server.accepted()
    }
}

fn serve(mut stream: Stream, greeting: &str) -> io::Result<()> {
    stream.write_all(greeting.as_bytes())?;
    // Most connections carry one line, so the buffer grows only for bulk transfers.
    let mut buffer = vec![0; 4096];
    while let read @ 1.. = stream.read(&mut buffer)? {
        stream.write_all(&buffer[..read])?;
        if read == buffer.len() {
            buffer.resize(BUFFER_BYTES, 0);
        }
    }
    Ok(())
}
