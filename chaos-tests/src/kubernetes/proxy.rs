//! A plain HTTP proxy in front of the real API server that makes watches expire, cuts lists off and throttles requests.
//!
//! One thread accepts until the process ends, and each connection has two that end with it.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

/// A running proxy.
#[derive(Debug)]
pub struct FaultyProxy {
    port: u16,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    is_faulty: AtomicBool,
    cut_lists: AtomicU64,
    /// The start of the request lines that get 429, and the value of `Retry-After`.
    throttle: Mutex<Option<(&'static str, u64)>>,
    throttled: Mutex<Vec<Instant>>,
    /// Connections that carry a watch of EndpointSlices.
    watches: Mutex<Vec<TcpStream>>,
}

impl FaultyProxy {
    pub(super) fn start(port: u16, upstream: u16) -> FaultyProxy {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("the port is unused");
        let shared = Arc::new(Shared::default());
        let state = Arc::clone(&shared);
        std::thread::spawn(move || {
            while let Ok((client, _)) = listener.accept() {
                let state = Arc::clone(&state);
                std::thread::spawn(move || relay(client, upstream, &state));
            }
        });
        FaultyProxy { port, shared }
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    /// From now on, watches of EndpointSlices ask for resourceVersion 1, and requests for a second page of them are
    /// dropped. The current watches end as if they had timed out.
    pub fn break_slices(&self) {
        self.shared.is_faulty.store(true, Ordering::SeqCst);
        for mut watch in self.shared.watches.lock().expect("the lock is not poisoned").drain(..) {
            // The last chunk of the response.
            watch.write_all(b"0\r\n\r\n").ok();
            watch.shutdown(Shutdown::Both).ok();
        }
    }

    /// Answers the next two requests that start with `prefix` with 429 and this `Retry-After`.
    pub fn throttle(&self, prefix: &'static str, seconds: u64) {
        self.shared.throttled.lock().expect("the lock is not poisoned").clear();
        *self.shared.throttle.lock().expect("the lock is not poisoned") = Some((prefix, seconds));
    }

    /// When those requests arrived.
    pub fn throttled(&self) -> Vec<Instant> {
        self.shared.throttled.lock().expect("the lock is not poisoned").clone()
    }

    /// Relays everything unchanged again.
    pub fn heal(&self) {
        self.shared.is_faulty.store(false, Ordering::SeqCst);
    }

    /// How many lists have been cut off.
    pub fn cut_lists(&self) -> u64 {
        self.shared.cut_lists.load(Ordering::SeqCst)
    }
}

fn relay(mut client: TcpStream, upstream: u16, shared: &Shared) -> io::Result<()> {
    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, upstream))?;
    let (mut responses, mut back) = (server.try_clone()?, client.try_clone()?);
    std::thread::spawn(move || {
        io::copy(&mut responses, &mut back).ok();
        back.shutdown(Shutdown::Both).ok();
    });
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = client.read(&mut buffer) {
        let text = String::from_utf8_lossy(&buffer[..length]).into_owned();
        let throttle = *shared.throttle.lock().expect("the lock is not poisoned");
        if let Some((_, seconds)) = throttle.filter(|(prefix, _)| text.starts_with(prefix)) {
            let mut throttled = shared.throttled.lock().expect("the lock is not poisoned");
            if throttled.len() < 2 {
                throttled.push(Instant::now());
                let head = "HTTP/1.1 429 Too Many Requests\r\nconnection: close\r\ncontent-length: 0";
                client.write_all(format!("{head}\r\nretry-after: {seconds}\r\n\r\n").as_bytes())?;
                drop(throttled);
                server.shutdown(Shutdown::Both)?;
                return io::copy(&mut client, &mut io::sink()).map(drop);
            }
        }
        let is_slices = text.starts_with("GET /apis/discovery.k8s.io/v1/endpointslices?");
        let is_faulty = is_slices && shared.is_faulty.load(Ordering::SeqCst);
        if is_faulty && text.contains("continue=") {
            shared.cut_lists.fetch_add(1, Ordering::SeqCst);
            break;
        }
        if is_slices && text.contains("watch=true") {
            shared
                .watches
                .lock()
                .expect("the lock is not poisoned")
                .push(client.try_clone()?);
        }
        match text.split_once("resourceVersion=").filter(|_| is_faulty) {
            Some((head, rest)) => {
                let rest = rest.trim_start_matches(|digit: char| digit.is_ascii_digit());
                server.write_all(format!("{head}resourceVersion=1{rest}").as_bytes())?;
            }
            None => server.write_all(&buffer[..length])?,
        }
    }
    client.shutdown(Shutdown::Both).ok();
    server.shutdown(Shutdown::Both)
}
