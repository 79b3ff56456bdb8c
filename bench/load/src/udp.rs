//! UDP clients: udp-rr (closed loop over many flows), udp-crr (a flow per request), udp-flood (fixed offered load), check-udp.
use crate::args::Args;
use crate::meter::{Hist, Meter, now_ns};
use crate::socket::*;
use crate::tcp::say;
use std::net::{Ipv4Addr, SocketAddrV4};

/// Toward a loopback address, flows take turns with 16 source addresses.
fn sock(dst: SocketAddrV4, i: usize) -> i32 {
    let fd = unsafe {
        libc::socket(
            libc::AF_INET,
            libc::SOCK_DGRAM | libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC,
            0,
        )
    };
    assert!(fd >= 0, "socket: {}", std::io::Error::last_os_error());
    if dst.ip().is_loopback() {
        bind(
            fd,
            SocketAddrV4::new(Ipv4Addr::from(0x7f00_0201u32 + (i % 16) as u32), 0),
        );
    }
    connect(fd, dst);
    fd
}

/// --flows sockets, --window datagrams in flight in all; a flow carries at most one at a time, flows are
/// taken round-robin. A datagram unanswered after 500 ms is lost. With --initial, each flow first sends the
/// datagram of that corpus file of the fuzz target `quic_initial`; its echo gives the proxy a connection ID length.
pub fn rr(a: &Args) {
    let dst = a.addr("dst");
    let flows = a.n("flows", 100.0) as usize;
    let window = (a.n("window", 64.0) as usize).min(flows);
    let (secs, warm) = ((a.n("secs", 3.0) * 1e9) as u64, (a.n("warm", 0.5) * 1e9) as u64);
    let mut ep = Ep::new();
    let fds: Vec<i32> = (0..flows).map(|i| sock(dst, i)).collect();
    if let Some(path) = a.opt("initial") {
        let initial = std::fs::read(path).unwrap();
        for &fd in &fds {
            exchange(fd, &initial[2..]);
        }
    }
    let mut t0 = vec![0u64; flows]; // 0 = nothing outstanding
    let mut seq = vec![0u64; flows];
    for (i, &fd) in fds.iter().enumerate() {
        ep.add(fd, IN, i as u64);
    }
    let mut msg = [b'e'; 64];
    let (mut cur, mut sent, mut lost, mut wrong, mut late) = (0usize, 0u64, 0u64, 0u64, 0u64);
    let mut h = Hist::new();
    let mut outst = 0usize;
    // phase 0: one datagram on each flow (sessions get made); phase 1: warm; phase 2: measured
    let (mut phase, mut firsts, mut answered) = (0, 0usize, 0usize);
    let begin = now_ns();
    let mut tphase = begin;
    let (mut setup_s, mut setup_lost) = (0.0, 0u64);
    let mut meter = Meter::start(a);
    let mut last_sweep = begin;
    let mut buf = [0u8; 2048];
    loop {
        while outst < window && (phase > 0 || firsts < flows) {
            let mut k = 0;
            while t0[cur] != 0 && k < flows {
                cur = (cur + 1) % flows;
                k += 1;
            }
            let i = cur;
            cur = (cur + 1) % flows;
            seq[i] += 1;
            // To a QUIC listener this is a short header, with a connection ID for each flow.
            msg[1..9].copy_from_slice(&(i as u64).to_le_bytes());
            msg[32..40].copy_from_slice(&seq[i].to_le_bytes());
            t0[i] = now_ns();
            send(fds[i], &msg);
            sent += 1;
            outst += 1;
            firsts += 1;
        }
        for (tok, _) in ep.wait(20) {
            let i = tok as usize;
            let n = recv(fds[i], &mut buf, 0);
            if n < 0 {
                continue; // an ICMP error: the sweep will count it lost
            }
            let s = u64::from_le_bytes(buf[32..40].try_into().unwrap());
            let f = u64::from_le_bytes(buf[1..9].try_into().unwrap());
            if n != 64 || f != i as u64 {
                wrong += 1;
                continue;
            }
            if s != seq[i] || t0[i] == 0 {
                late += 1;
                continue;
            }
            h.add(now_ns() - t0[i]);
            t0[i] = 0;
            outst -= 1;
            answered += 1;
        }
        let t = now_ns();
        if t - last_sweep > 50_000_000 {
            last_sweep = t;
            for x in t0.iter_mut() {
                if *x != 0 && t.saturating_sub(*x) > 500_000_000 {
                    *x = 0;
                    outst -= 1;
                    lost += 1;
                    answered += 1;
                }
            }
        }
        if phase == 0 && (answered >= flows || t - begin > 15_000_000_000) {
            (setup_s, setup_lost) = ((t - begin) as f64 / 1e9, lost);
            phase = 1;
            tphase = t;
        } else if phase == 1 && t - tphase >= warm {
            phase = 2;
            tphase = t;
            h = Hist::new();
            (sent, lost, wrong, late) = (0, 0, 0, 0);
            meter = Meter::start(a);
        } else if phase == 2 && t - tphase >= secs {
            break;
        }
    }
    let (wall, m) = meter.stop();
    say(&format!(
        "{{\"flows\":{flows},\"window\":{window},\"setup_s\":{setup_s:.3},\"setup_lost\":{setup_lost},\"sent\":{sent},\"replies\":{},\"lost\":{lost},\"late\":{late},\"wrong\":{wrong},\"loss\":{:.6},\"per_s\":{:.1},{},{m}}}",
        h.n,
        lost as f64 / (sent.max(1)) as f64,
        h.n as f64 / wall,
        h.json()
    ));
}

/// Sends a datagram and waits for its echo.
fn exchange(fd: i32, datagram: &[u8]) {
    send(fd, datagram);
    wait_echo(fd);
}

fn wait_echo(fd: i32) {
    let mut poll = libc::pollfd {
        fd,
        events: libc::POLLIN,
        revents: 0,
    };
    unsafe { libc::poll(&mut poll, 1, 5000) };
    assert!(recv(fd, &mut [0u8; 2048], 0) > 0, "no echo");
}

/// DNS-like traffic: --rate flows per second, each with one request and one reply, 16 at a time.
pub fn crr(a: &Args) {
    let (dst, rate) = (a.addr("dst"), a.n("rate", 5000.0));
    let run = |seconds: f64| {
        let (begin, mut flows) = (now_ns(), 0usize);
        while (flows as f64) < seconds * rate {
            let fds: Vec<i32> = (0..16).map(|i| sock(dst, i)).collect();
            for &fd in &fds {
                send(fd, &[b'e'; 64]);
            }
            for &fd in &fds {
                wait_echo(fd);
                close(fd);
            }
            flows += fds.len();
            let due = begin + (flows as f64 / rate * 1e9) as u64;
            std::thread::sleep(std::time::Duration::from_nanos(due.saturating_sub(now_ns())));
        }
        flows
    };
    run(a.n("warm", 0.5));
    let meter = Meter::start(a);
    let flows = run(a.n("secs", 3.0));
    let (_, m) = meter.stop();
    say(&format!("{{\"flows\":{flows},{m}}}"));
}

fn stats(a: &Args) -> u64 {
    use std::io::Read;
    let mut s = String::new();
    let _ = std::net::TcpStream::connect(a.addr("stats")).map(|mut c| c.read_to_string(&mut s));
    s.split("\"udp_rx\":")
        .nth(1)
        .and_then(|x| x.trim_end().trim_end_matches('}').parse().ok())
        .unwrap_or(0)
}

/// One way: --rate datagrams per second of --size bytes over --flows sockets; the backend counts what arrives.
pub fn flood(a: &Args) {
    let (flows, rate, secs) = (a.n("flows", 16.0) as usize, a.n("rate", 50000.0), a.n("secs", 3.0));
    let size = a.n("size", 64.0) as usize;
    let fds: Vec<i32> = (0..flows).map(|i| sock(a.addr("dst"), i)).collect();
    for &fd in &fds {
        setopt(fd, libc::SOL_SOCKET, libc::SO_SNDBUFFORCE, 8 << 20);
    }
    let mut msg = vec![b'S'; size];
    let mut iov = libc::iovec {
        iov_base: msg.as_mut_ptr() as *mut _,
        iov_len: size,
    };
    const B: usize = 32;
    let mut mm: Vec<libc::mmsghdr> = (0..B)
        .map(|_| {
            let mut h: libc::mmsghdr = unsafe { std::mem::zeroed() };
            h.msg_hdr.msg_iov = &mut iov;
            h.msg_hdr.msg_iovlen = 1;
            h
        })
        .collect();
    // make the sessions first
    for &fd in &fds {
        send(fd, &msg);
        std::thread::sleep(std::time::Duration::from_millis(2));
    }
    std::thread::sleep(std::time::Duration::from_millis(200));
    let rx0 = stats(a);
    let meter = Meter::start(a);
    let t0 = now_ns();
    let (mut sent, mut refused, mut k) = (0u64, 0u64, 0usize);
    loop {
        let e = (now_ns() - t0) as f64 / 1e9;
        if e >= secs {
            break;
        }
        let due = (e * rate) as u64;
        let mut behind = due.saturating_sub(sent + refused);
        if behind < 8 {
            std::thread::sleep(std::time::Duration::from_micros(200));
            continue;
        }
        behind = behind.min(4 * B as u64);
        while behind > 0 {
            let c = behind.min(B as u64);
            k = (k + 1) % flows;
            let r = unsafe { libc::sendmmsg(fds[k], mm.as_mut_ptr(), c as u32, libc::MSG_DONTWAIT) };
            if r > 0 {
                sent += r as u64;
            }
            refused += c - r.max(0) as u64;
            behind -= c;
        }
    }
    let send_wall = (now_ns() - t0) as f64 / 1e9;
    let mut rx = stats(a);
    for _ in 0..20 {
        std::thread::sleep(std::time::Duration::from_millis(50));
        let r = stats(a);
        if r == rx {
            break;
        }
        rx = r;
    }
    let (_, m) = meter.stop();
    let got = rx - rx0;
    say(&format!(
        "{{\"flows\":{flows},\"offered_per_s\":{rate},\"sent\":{sent},\"send_refused\":{refused},\"sent_per_s\":{:.0},\"delivered\":{got},\"per_s\":{:.1},\"loss\":{:.6},{m}}}",
        sent as f64 / send_wall,
        got as f64 / send_wall,
        1.0 - got as f64 / sent.max(1) as f64
    ));
}

pub fn check(a: &Args) {
    let dst = a.addr("dst");
    let mut bad = vec![];
    let mut notes = vec![];
    for (i, &n) in [1usize, 64, 512, 1200, 1472, 8000, 0].iter().enumerate() {
        let s = std::net::UdpSocket::bind("127.0.2.1:0").unwrap();
        s.connect(dst).unwrap();
        s.set_read_timeout(Some(std::time::Duration::from_millis(700))).unwrap();
        let d: Vec<u8> = (0..n).map(|x| b'a' + ((x + i) % 17) as u8).collect();
        let mut b = vec![0u8; 65536];
        let _ = s.send(&d);
        let e = match s.recv(&mut b) {
            Ok(r) if b[..r] == d[..] => continue,
            Ok(r) => format!("{n} bytes came back as {r} or altered"),
            Err(e) => format!("{n} bytes: {e}"),
        };
        if n == 0 || n > 1472 { notes.push(e) } else { bad.push(e) }
    }
    say(&format!(
        "{{\"ok\":{},\"errors\":{:?},\"notes\":{:?}}}",
        bad.is_empty(),
        bad,
        notes
    ));
}
