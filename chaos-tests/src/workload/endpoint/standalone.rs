//! An echo server in a separate process, which serves thousands of connections with epoll.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::io::Errno;

use crate::process::Process;
use crate::{backlog, binary, descriptors, wait};

/// The line that the server prints once it listens.
const SERVES: &str = "serves";

/// Events per `epoll_wait`.
const EVENTS: usize = 256;

/// The listening socket's epoll token; connections use the following ones.
const LISTENER: u64 = 0;

/// An [`Endpoint`](crate::Endpoint) with its own file descriptor limit. Dropping it ends the process.
#[derive(Debug)]
pub struct EndpointProcess {
    address: SocketAddr,
    _process: Process,
}

impl EndpointProcess {
    /// Serves at `address`, and greets with `label`.
    pub fn start(label: &str, address: SocketAddr) -> EndpointProcess {
        let process = Process::start(binary::endpoint(), [label, &address.to_string()]);
        wait::until(&format!("{address} can be dialed"), || {
            let is_ready = process.output().iter().any(|line| line == SERVES);
            is_ready.then_some(()).ok_or_else(|| process.tail())
        });
        EndpointProcess {
            address,
            _process: process,
        }
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Sends each connection to `address` the label and a line feed, then echoes until end of stream.
///
/// # Errors
/// Listening or epoll failed.
pub fn serve_all(label: &str, address: SocketAddr) -> io::Result<Infallible> {
    descriptors::allow_all();
    let listener = listen(address)?;
    let epoll = epoll::create(CreateFlags::CLOEXEC)?;
    epoll::add(&epoll, &listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
    writeln!(io::stdout(), "{SERVES}")?;
    let greeting = format!("{label}\n");
    let mut open: BTreeMap<u64, TcpStream> = BTreeMap::new();
    let mut last = LISTENER;
    let mut events = Vec::with_capacity(EVENTS);
    loop {
        events.clear();
        match epoll::wait(&epoll, spare_capacity(&mut events), None) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        for event in &events {
            let data = event.data;
            if data.u64() != LISTENER {
                if !open.get_mut(&data.u64()).is_some_and(echo) {
                    open.remove(&data.u64());
                }
                continue;
            }
            while let Ok((mut stream, _)) = listener.accept() {
                last += 1;
                let watched = epoll::add(&epoll, &stream, EventData::new_u64(last), EventFlags::IN);
                // The client may have gone.
                if watched.is_ok() && stream.write_all(greeting.as_bytes()).is_ok() {
                    open.insert(last, stream);
                }
            }
        }
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = backlog::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Echoes one read; `false` at end of stream. Lines are short, so the write does not block.
fn echo(stream: &mut TcpStream) -> bool {
    let mut buffer = [0; 4096];
    match stream.read(&mut buffer) {
        Ok(0) | Err(_) => false,
        Ok(read) => stream.write_all(&buffer[..read]).is_ok(),
    }
}
