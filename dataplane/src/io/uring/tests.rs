use std::net::{SocketAddr, UdpSocket};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use super::*;
use crate::core::slab::Key;

const RECEIVE: u64 = 7;
const SENT: u64 = 1 << 32;

/// A ring, where the kernel has one.
fn ring() -> Option<Ring> {
    Ring::new().ok()
}

fn udp_listener() -> (OwnedFd, SocketAddr) {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("door");
    let address = socket.local_addr().expect("address");
    (socket.into(), address)
}

/// Waits for `count` completions.
fn completions(ring: &mut Ring, count: usize) -> Vec<Completion> {
    let deadline = Instant::now() + Duration::from_secs(30);
    let mut taken = Vec::new();
    while taken.len() < count {
        assert!(Instant::now() < deadline, "{} of {count}: {taken:?}", taken.len());
        ring.enter(Duration::from_millis(10));
        ring.reap(&mut taken);
    }
    taken
}

fn reply(to: SocketAddr, ranges: &[std::ops::Range<usize>], segment: Option<u16>) -> Sent {
    Sent {
        flow: Key {
            index: 0,
            generation: 0,
        },
        listener: None,
        to: Some(to),
        from: None,
        segment,
        datagrams: Datagrams::of(ranges),
    }
}

#[test]
fn datagrams_are_received_and_echoed() {
    let Some(mut ring) = ring() else { return };
    let (listener, address) = udp_listener();
    ring.receive(&listener, Metadata::Sender, RECEIVE).expect("room");
    let client = UdpSocket::bind("127.0.0.1:0").expect("client");
    for length in [0, 1, 1472, 65_507] {
        client.send_to(&vec![b'x'; length], address).expect("send");
        let [completion] = completions(&mut ring, 1)[..] else {
            panic!("one datagram, one completion")
        };
        if !completion.more {
            // An empty datagram ends a multishot receive.
            assert_eq!(length, 0, "{completion:?}");
            ring.receive(&listener, Metadata::Sender, RECEIVE).expect("room");
        }
        let buffer = completion.buffer.expect("a buffer");
        let position = ring.received(buffer, completion.result.expect("bytes"), Metadata::Sender);
        let position = position.expect("a valid message");
        assert_eq!(position.sender, client.local_addr().ok());
        assert_eq!(position.bytes.len(), length);
        let sent = reply(client.local_addr().expect("address"), &[position.bytes], None);
        ring.send(&listener, &sent, |number| SENT + u64::from(number))
            .expect("room");
        ring.enter(Duration::ZERO);
        assert_eq!(ring.queued(), 0);
        ring.clear();
        ring.give_back(&mut vec![buffer]);
        let mut back = vec![0; 70_000];
        let (received, from) = client.recv_from(&mut back).expect("a reply");
        assert_eq!((received, from), (length, address));
    }
}

#[test]
fn buffer_exhaustion_loses_no_datagrams() {
    // More than there are buffers, and fewer than a socket of the default size holds.
    const COUNT: usize = 160;
    let Some(mut ring) = ring() else { return };
    let (listener, address) = udp_listener();
    ring.receive(&listener, Metadata::Sender, RECEIVE).expect("room");
    let client = UdpSocket::bind("127.0.0.1:0").expect("client");
    for number in 0..COUNT {
        client.send_to(&number.to_be_bytes(), address).expect("send");
    }
    let (mut next, mut exhausted) = (0, 0);
    while next < COUNT {
        let mut buffers = Vec::new();
        for completion in completions(&mut ring, 1) {
            if !completion.more {
                exhausted += u32::from(completion.result == Err(Errno::NOBUFS));
                ring.receive(&listener, Metadata::Sender, RECEIVE).expect("room");
            }
            let (Ok(length), Some(buffer)) = (completion.result, completion.buffer) else {
                continue;
            };
            let position = ring.received(buffer, length, Metadata::Sender).expect("a datagram");
            assert_eq!(ring.bytes()[position.bytes], next.to_be_bytes(), "in order");
            next += 1;
            buffers.push(buffer);
        }
        ring.enter(Duration::ZERO);
        ring.give_back(&mut buffers);
    }
    assert!(
        exhausted > 0,
        "there are fewer datagrams than buffers: nothing was tried"
    );
}

#[test]
fn buffers_in_use_are_not_released() {
    let Some(mut ring) = ring() else { return };
    let (listener, address) = udp_listener();
    let client = UdpSocket::bind("127.0.0.1:0").expect("client");
    ring.receive(&listener, Metadata::Sender, RECEIVE).expect("room");
    for _ in 0..2 {
        client.send_to(&[7; 60_000], address).expect("send");
        ring.enter(Duration::from_secs(30));
        // Before it is reaped, and after.
        ring.release();
        let completion = completions(&mut ring, 1)[0];
        ring.release();
        let buffer = completion.buffer.expect("a buffer");
        let position = ring.received(buffer, completion.result.expect("bytes"), Metadata::Sender);
        let position = position.expect("a datagram").bytes;
        assert!(ring.bytes()[position.clone()] == [7; 60_000]);
        ring.give_back(&mut vec![buffer]);
        ring.release();
        assert!(ring.bytes()[position].contains(&0));
    }
}

#[test]
fn only_failed_sends_post_completions() {
    let Some(mut ring) = ring() else { return };
    let (listener, _) = udp_listener();
    let client = UdpSocket::bind("127.0.0.1:0").expect("client");
    let to = client.local_addr().expect("address");
    // The GSO batch succeeds, and the broadcast fails without `SO_BROADCAST`.
    let good = reply(to, &[0..10, 10..20, 20..25], Some(10));
    let bad = reply(
        "255.255.255.255:9".parse().expect("address"),
        std::slice::from_ref(&(0..10)),
        None,
    );
    for sent in [&good, &bad, &good] {
        ring.send(&listener, sent, |number| SENT + u64::from(number))
            .expect("room");
    }
    let completed = completions(&mut ring, 1);
    assert_eq!(completed.len(), 1, "{completed:?}");
    assert_eq!(completed[0].user_data, SENT + 1);
    assert_eq!(completed[0].result, Err(Errno::ACCESS));
    assert_eq!(ring.sent(1), Some(&bad));
    let mut bytes = [0; 100];
    for length in [10, 10, 5, 10, 10, 5] {
        assert_eq!(client.recv(&mut bytes).expect("a datagram"), length);
    }
}

#[test]
fn cancelled_receive_posts_final_completion() {
    let Some(mut ring) = ring() else { return };
    let (listener, _) = udp_listener();
    ring.receive(&listener, Metadata::Control, RECEIVE).expect("room");
    ring.cancel(RECEIVE).expect("room");
    let completed = completions(&mut ring, 1);
    assert_eq!(completed.len(), 1, "{completed:?}");
    assert_eq!((completed[0].user_data, completed[0].more), (RECEIVE, false));
    assert_eq!(completed[0].result, Err(Errno::CANCELED));
}

#[test]
fn full_queue_rejects_until_submitted() {
    let Some(mut ring) = ring() else { return };
    let (listener, _) = udp_listener();
    let client = UdpSocket::bind("127.0.0.1:0").expect("client");
    let sent = reply(
        client.local_addr().expect("address"),
        std::slice::from_ref(&(0..1)),
        None,
    );
    let mut count = 0;
    while ring.send(&listener, &sent, |number| SENT + u64::from(number)).is_ok() {
        count += 1;
        assert!(count <= SUBMISSIONS, "the queue has a bound");
    }
    assert_eq!(count, SUBMISSIONS);
    ring.enter(Duration::ZERO);
    ring.clear();
    ring.send(&listener, &sent, |number| SENT + u64::from(number))
        .expect("room again");
}

/// A connected pair, of which the first is non-blocking.
fn connection() -> (OwnedFd, std::net::TcpStream) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("listener");
    let far = std::net::TcpStream::connect(listener.local_addr().expect("address")).expect("connect");
    let (near, _) = listener.accept().expect("accept");
    near.set_nonblocking(true).expect("a mode");
    (near.into(), far)
}

#[test]
fn stream_is_echoed_until_eof() {
    use std::io::{Read, Write};
    let Some(mut ring) = ring() else { return };
    let (near, mut far) = connection();
    ring.receive_stream(&near, RECEIVE).expect("room");
    for length in [1, 64, 4095, 4096] {
        far.write_all(&vec![b'x'; length]).expect("write");
        let [completion] = completions(&mut ring, 1)[..] else {
            panic!("one message, one completion")
        };
        let (buffer, received) = (completion.buffer.expect("buffer"), completion.result.expect("bytes"));
        assert!(completion.more);
        assert_eq!(received as usize, length);
        assert_eq!(received == Ring::MESSAGE_BYTES, length == 4096);
        ring.send_stream(&near, buffer, received, SENT).expect("room");
        ring.enter(Duration::ZERO);
        ring.recycle_streams(&mut vec![buffer]);
        let mut back = vec![0; length];
        far.read_exact(&mut back).expect("an answer");
        assert_eq!(back, vec![b'x'; length]);
    }
    drop(far);
    let [end] = completions(&mut ring, 1)[..] else {
        panic!("one end")
    };
    assert_eq!((end.user_data, end.result, end.more), (RECEIVE, Ok(0), false));
}

#[test]
fn short_send_reports_byte_count() {
    use std::io::{Read, Write};
    let Some(mut ring) = ring() else { return };
    let (near, mut far) = connection();
    ring.receive_stream(&near, RECEIVE).expect("room");
    far.write_all(&[b'x'; 4096]).expect("write");
    let [completion] = completions(&mut ring, 1)[..] else {
        panic!("one completion")
    };
    let buffer = completion.buffer.expect("buffer");
    let (mut sent, mut completed) = (0, Vec::new());
    while completed.is_empty() {
        ring.send_stream(&near, buffer, 4096, SENT).expect("room");
        ring.enter(Duration::ZERO);
        ring.reap(&mut completed);
        sent += if completed.is_empty() { 4096 } else { 0 };
    }
    assert_eq!((completed[0].user_data, completed[0].more), (SENT, false));
    match completed[0].result {
        Ok(part) => {
            assert!(part < 4096, "{completed:?}");
            sent += u64::from(part);
        }
        Err(errno) => assert_eq!(errno, Errno::AGAIN),
    }
    ring.cancel(RECEIVE).expect("room");
    let [last] = completions(&mut ring, 1)[..] else {
        panic!("expected one final completion")
    };
    assert_eq!(last.result, Err(Errno::CANCELED));
    drop(near);
    let mut arrived = Vec::new();
    far.read_to_end(&mut arrived).expect("to the end");
    assert_eq!(arrived.len() as u64, sent);
}

fn listener(ip: &str) -> (std::net::TcpListener, SocketAddr) {
    let listener = std::net::TcpListener::bind((ip, 0)).expect("bind");
    let address = listener.local_addr().expect("address");
    (listener, address)
}

fn next_accepted(ring: &mut Ring) -> accept_connect::Accepted {
    let mut others = Vec::new();
    for _ in 0..30 {
        ring.enter(Duration::from_secs(1));
        ring.reap(&mut others);
        assert_eq!(others, []);
        if let Some(accepted) = ring.accepted().next() {
            return accepted;
        }
    }
    panic!("no accept completion");
}

#[test]
fn multishot_accept_handles_reset_clients() {
    let Some(mut ring) = ring() else { return };
    for ip in ["127.0.0.1", "::1"] {
        let (listener, address) = listener(ip);
        let listener = OwnedFd::from(listener);
        ring.accept(&listener, 7).expect("room");
        for _ in 0..3 {
            let client = OwnedFd::from(std::net::TcpStream::connect(address).expect("connect"));
            let from = crate::io::sockets::local_address(&client);
            let accepted = next_accepted(&mut ring);
            crate::io::sockets::reset_on_close(&client);
            drop(client);
            assert_eq!((accepted.user_data, accepted.more), (7, true));
            assert_eq!(
                crate::io::sockets::peer_address(&accepted.socket.expect("a socket")),
                Ok(from)
            );
        }
        ring.cancel(7).expect("room");
        let last = next_accepted(&mut ring);
        assert!(matches!(last.socket, Err(Errno::CANCELED)) && !last.more);
    }
}

#[test]
fn connect_and_its_first_bytes_complete_once() {
    let Some(mut ring) = ring() else { return };
    let (listener, open) = listener("127.0.0.1");
    // Bound but not listening.
    let unlistening = crate::io::sockets::stream(open).expect("socket");
    rustix::net::bind(&unlistening, &SocketAddr::new(open.ip(), 0)).expect("bind");
    let closed = crate::io::sockets::local_address(&unlistening);
    let refused = (1, Err(Errno::CONNREFUSED));
    for (address, first, expected) in [
        (closed, "hello", refused),
        (closed, "", refused),
        (open, "hello", (2, Ok(5))),
        (open, "", (1, Ok(0))),
    ] {
        let socket = crate::io::sockets::stream(address).expect("socket");
        let connecting = ring
            .connect(&socket, (address, 1), (first.as_bytes(), 2))
            .expect("room");
        let completed: Vec<_> = completions(&mut ring, 1)
            .iter()
            .map(|completed| (completed.user_data, completed.result))
            .collect();
        assert_eq!(completed, [expected]);
        ring.end_connect(connecting);
        drop(socket);
        if address == open {
            let server = listener.accept().expect("accept").0;
            assert_eq!(io::read_to_string(server).expect("read"), first);
        }
    }
}
