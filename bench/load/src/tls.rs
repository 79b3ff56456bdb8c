//! Clients of a proxy that terminates TLS: full handshakes, resumed handshakes, requests and downloads.
//!
//! They offer only TLS 1.3, X25519 and AES-128-GCM, so every proxy does the same cryptography.
use crate::args::Args;
use crate::meter::{Hist, Meter, now_ns};
use crate::sni::AnyCert;
use crate::socket::*;
use crate::tcp::say;
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, HandshakeKind, StreamOwned};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;

#[expect(
    deprecated,
    reason = "the benchmarks compare X25519 handshakes, and need no post-quantum key exchange"
)]
pub fn provider() -> CryptoProvider {
    ring::default_provider()
}

/// Each configuration has its own ticket cache.
fn config(resume: bool) -> Arc<ClientConfig> {
    let provider = CryptoProvider {
        cipher_suites: vec![ring::cipher_suite::TLS13_AES_128_GCM_SHA256],
        kx_groups: vec![ring::kx_group::X25519],
        ..provider()
    };
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCert))
        .with_no_client_auth();
    if !resume {
        config.resumption = Resumption::disabled();
    }
    Arc::new(config)
}

fn client(config: &Arc<ClientConfig>) -> ClientConnection {
    ClientConnection::new(config.clone(), ServerName::try_from("gwb.test").unwrap()).unwrap()
}

/// A blocking connection whose handshake is complete.
fn connect(a: &Args, config: &Arc<ClientConfig>) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
    let mut socket = TcpStream::connect(a.addr("dst"))?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(Duration::from_secs(3)))?;
    let mut tls = client(config);
    while tls.is_handshaking() || tls.wants_write() {
        tls.complete_io(&mut socket)?;
    }
    Ok(StreamOwned::new(tls, socket))
}

/// Reads from a non-blocking socket once, and decrypts. Returns whether there was something to read.
fn receive(tls: &mut ClientConnection, socket: &mut dyn Read) -> io::Result<bool> {
    match tls.read_tls(socket) {
        Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
        Ok(_) => tls.process_new_packets().map(|_| true).map_err(io::Error::other),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(false),
        Err(error) => Err(error),
    }
}

/// Connect, handshake, one byte each way, close_notify, close.
struct Exchange {
    fd: i32,
    tls: ClientConnection,
    began: u64,
    is_connected: bool,
}

impl Exchange {
    /// Handles one event. Returns whether the byte has come back.
    fn advance(&mut self, ep: &Ep, token: u64) -> io::Result<bool> {
        let mut socket = FdIo(self.fd);
        if !self.is_connected {
            self.is_connected = true;
            ep.modi(self.fd, IN, token);
            // rustls holds it back until the handshake is complete.
            self.tls.writer().write_all(b"x")?;
        } else {
            receive(&mut self.tls, &mut socket)?;
        }
        let is_done = matches!(self.tls.reader().read(&mut [0]), Ok(1));
        if is_done {
            self.tls.send_close_notify();
        }
        // One segment for Finished and the byte.
        let mut flight = Vec::new();
        while self.tls.wants_write() {
            self.tls.write_tls(&mut flight)?;
        }
        socket.write_all(&flight)?;
        Ok(is_done)
    }
}

/// Handshakes per second; with `--resume 1` each uses the ticket of the connection before it.
pub fn handshakes(a: &Args) {
    let (dst, resume) = (a.addr("dst"), a.opt("resume") == Some("1"));
    let (secs, warm) = ((a.n("secs", 3.0) * 1e9) as u64, (a.n("warm", 0.5) * 1e9) as u64);
    let configs: Vec<_> = (0..a.n("conc", 32.0) as usize).map(|_| config(resume)).collect();
    let mut slots: Vec<Option<Exchange>> = configs.iter().map(|_| None).collect();
    let (mut ep, mut latency, mut meter) = (Ep::new(), Hist::new(), Meter::start(a));
    let (mut failed, mut resumed, mut dialed) = (0u64, 0u64, 0u32);
    let (mut measuring, mut end) = (false, now_ns() + warm);
    loop {
        for (index, slot) in slots.iter_mut().enumerate().filter(|(_, slot)| slot.is_none()) {
            dialed += 1;
            let Ok(fd) = dial(dst, 16, dialed) else {
                failed += 1;
                continue;
            };
            ep.add(fd, OUT, index as u64);
            *slot = Some(Exchange {
                fd,
                tls: client(&configs[index]),
                began: now_ns(),
                is_connected: false,
            });
        }
        for (token, _) in ep.wait(20) {
            let slot = &mut slots[token as usize];
            let Some(exchange) = slot else { continue };
            match exchange.advance(&ep, token) {
                Ok(false) => continue,
                Ok(true) => {
                    latency.add(now_ns() - exchange.began);
                    resumed += u64::from(exchange.tls.handshake_kind() == Some(HandshakeKind::Resumed));
                }
                Err(_) => failed += 1,
            }
            close(exchange.fd);
            *slot = None;
        }
        if now_ns() >= end {
            if measuring {
                break;
            }
            (measuring, end, failed, resumed) = (true, now_ns() + secs, 0, 0);
            (latency, meter) = (Hist::new(), Meter::start(a));
        }
    }
    let (wall, cpu) = meter.stop();
    say(&format!(
        "{{\"n\":{},\"resumed\":{resumed},\"failed\":{failed},\"per_s\":{:.1},{},{cpu}}}",
        latency.n,
        latency.n as f64 / wall,
        latency.json()
    ));
}

/// 64-byte requests and responses on kept-alive connections: one at a time on each, or `--rate` a second in all. A request that finds
/// no free connection waits for one, which counts toward its latency.
pub fn requests(a: &Args) {
    const BYTES: usize = 64;
    let (config, mut ep, rate) = (config(false), Ep::new(), a.n("rate", 0.0));
    let mut streams = Vec::new();
    for token in 0..a.n("conns", 100.0) as u64 {
        let stream = connect(a, &config).expect("handshake");
        stream.sock.set_nonblocking(true).unwrap();
        ep.add(stream.sock.as_raw_fd(), IN, token);
        streams.push((stream, 0, 0));
    }
    say("{\"started\":true}");
    let (mut free, mut due) = (VecDeque::from_iter(0..streams.len()), VecDeque::new());
    let (mut latency, meter, start, mut issued) = (Hist::new(), Meter::start(a), now_ns(), 0);
    while now_ns() < start + (a.n("secs", 3.0) * 1e9) as u64 {
        let now = now_ns();
        let count = match rate > 0.0 {
            true => (rate * (now - start) as f64 / 1e9) as usize - issued,
            false => free.len(),
        };
        due.extend(std::iter::repeat_n(now, count));
        issued += count;
        while let (Some(&index), Some(&began)) = (free.front(), due.front()) {
            free.pop_front();
            due.pop_front();
            let (stream, since, missing) = &mut streams[index];
            (*since, *missing) = (began, BYTES);
            stream.conn.writer().write_all(&[0; BYTES]).expect("a request");
            stream.conn.write_tls(&mut stream.sock).expect("a request");
        }
        for (token, _) in ep.wait(1) {
            let (stream, since, missing) = &mut streams[token as usize];
            receive(&mut stream.conn, &mut stream.sock).expect("a response");
            let Ok(bytes) = stream.conn.reader().read(&mut [0; BYTES]) else {
                continue;
            };
            *missing -= bytes;
            if *missing == 0 {
                latency.add(now_ns() - *since);
                free.push_back(token as usize);
            }
        }
    }
    let (wall, cpu) = meter.stop();
    say(&format!(
        "{{\"n\":{},\"per_s\":{:.1},{},{cpu}}}",
        latency.n,
        latency.n as f64 / wall,
        latency.json()
    ));
}

/// Downloads. The records are discarded undecrypted, so the client does not limit the proxy; `bytes` includes their 0.1 % overhead.
pub fn bulk(a: &Args) {
    let config = config(false);
    let streams: Vec<_> = (0..a.n("conns", 1.0) as usize)
        .map(|_| {
            let mut stream = connect(a, &config).expect("handshake");
            stream.read_exact(&mut [0; 1 << 16]).expect("plaintext");
            stream.sock.set_nonblocking(true).unwrap();
            stream
        })
        .collect();
    crate::tcp::download(a, streams.iter().map(|stream| stream.sock.as_raw_fd()).collect());
}

/// Whether 1 MiB comes back unchanged, after a full handshake and after a resumed one.
pub fn check(a: &Args) {
    let config = config(true);
    let echo = |wanted: HandshakeKind| -> io::Result<()> {
        let mut stream = connect(a, &config)?;
        for round in 0..32u32 {
            let sent: Vec<u8> = (0..1u32 << 15).map(|i| (i * 31 + i / 251 + round) as u8).collect();
            let mut received = vec![0; sent.len()];
            stream.write_all(&sent)?;
            stream.read_exact(&mut received)?;
            if received != sent {
                return Err(io::Error::other("the data changed"));
            }
        }
        stream.conn.send_close_notify();
        stream.flush()?;
        match stream.conn.handshake_kind() {
            Some(kind) if kind == wanted => Ok(()),
            kind => Err(io::Error::other(format!("the handshake was {kind:?}"))),
        }
    };
    let errors: Vec<String> = [HandshakeKind::Full, HandshakeKind::Resumed]
        .into_iter()
        .filter_map(|kind| echo(kind).err().map(|error| format!("{kind:?}: {error}")))
        .collect();
    say(&format!(
        "{{\"ok\":{},\"errors\":{errors:?},\"notes\":[]}}",
        errors.is_empty()
    ));
}
