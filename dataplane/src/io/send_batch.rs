//! Batched UDP sends, with sendmmsg and GSO (`UDP_SEGMENT`).

use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::io::Errno;
use rustix::net::SendFlags;

use crate::core::gso_batch;
use crate::io::recv_batch::NO_MESSAGE;
use crate::io::sockaddr::{Control, Name};
use crate::io::udp_socket::{is_icmp, last_error};

/// Messages handed to the kernel at once.
const BATCH: usize = 64;
/// The maximum GSO segment: the UDP payload of an Ethernet frame over IPv6. Longer datagrams often need fragmentation,
/// which GSO does not support.
const MAX_SEGMENT: usize = 1452;

/// The messages to send on one socket, in order. They refer to a buffer that is passed when sending.
#[derive(Debug, Default)]
pub(crate) struct Messages {
    messages: Vec<Message>,
    datagrams: Vec<Range<usize>>,
}

/// One datagram or GSO batch.
#[derive(Clone, Debug)]
struct Message {
    /// Identifies the message in reports.
    tag: usize,
    to: Option<SocketAddr>,
    from: Option<IpAddr>,
    segment: Option<u16>,
    /// In `Messages::datagrams`.
    datagrams: Range<usize>,
}

/// A view of one message, for sending through io_uring.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageView<'a> {
    /// `None` on a connected socket.
    pub(crate) to: Option<SocketAddr>,
    /// The source address; `None` unless the socket is bound to a wildcard.
    pub(crate) from: Option<IpAddr>,
    /// The GSO segment size.
    pub(crate) segment: Option<u16>,
    /// The byte ranges of the datagrams.
    pub(crate) datagrams: &'a [Range<usize>],
}

/// The addressing of a flow's datagrams.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Addressing {
    /// `None` on a connected socket.
    pub(crate) to: Option<SocketAddr>,
    /// The source address; `None` unless the socket is bound to a wildcard.
    pub(crate) from: Option<IpAddr>,
    /// The path does not support GSO.
    pub(crate) no_gso: bool,
}

/// A problem with sending a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Report {
    /// An error may have come back for an earlier datagram; this one is tried again.
    Icmp,
    /// The kernel rejected GSO, so the datagrams are sent individually.
    GsoRejected,
    /// This many datagrams could not be sent.
    Failed(Errno, usize),
}

impl Messages {
    pub(crate) fn clear(&mut self) {
        self.messages.clear();
        self.datagrams.clear();
    }

    pub(crate) fn len(&self) -> usize {
        self.messages.len()
    }

    /// A message and its tag.
    pub(crate) fn message(&self, number: usize) -> Option<(usize, MessageView<'_>)> {
        let message = self.messages.get(number)?;
        let view = MessageView {
            to: message.to,
            from: message.from,
            segment: message.segment,
            datagrams: self.datagrams.get(message.datagrams.clone())?,
        };
        Some((message.tag, view))
    }

    /// Adds one flow's datagrams, grouped into GSO batches where possible.
    pub(crate) fn push(&mut self, tag: usize, addressing: Addressing, datagrams: impl Iterator<Item = Range<usize>>) {
        let mut start = self.datagrams.len();
        self.datagrams.extend(datagrams);
        while start < self.datagrams.len() {
            let lengths = self.datagrams[start..].iter().map(Range::len);
            let max_segment = if addressing.no_gso { 0 } else { MAX_SEGMENT };
            let Some(gso) = gso_batch::head(lengths, max_segment) else {
                return;
            };
            self.messages.push(Message {
                tag,
                to: addressing.to,
                from: addressing.from,
                segment: gso.segment,
                datagrams: start..start + gso.count,
            });
            start += gso.count;
        }
    }
}

/// Splits a GRO batch into the ranges of its datagrams.
pub(crate) fn datagrams(range: Range<usize>, segment: Option<u16>) -> impl Iterator<Item = Range<usize>> {
    let size = segment.map_or(usize::MAX, usize::from);
    let mut next = Some(range.start);
    std::iter::from_fn(move || {
        let start = next?;
        let end = range.end.min(start.saturating_add(size));
        next = (end < range.end).then_some(end);
        Some(start..end)
    })
}

/// The number of datagrams in a GRO batch.
pub(crate) fn count(length: usize, segment: Option<u16>) -> usize {
    match segment {
        Some(segment) if segment > 0 => length.div_ceil(usize::from(segment)).max(1),
        Some(_) | None => 1,
    }
}

/// Reusable buffers for sendmmsg.
pub(crate) struct SendBatch {
    names: Box<[Name]>,
    controls: Box<[Control]>,
    vectors: Vec<libc::iovec>,
    headers: Vec<libc::mmsghdr>,
}

impl SendBatch {
    pub(crate) fn new() -> SendBatch {
        SendBatch {
            names: [Name::EMPTY; BATCH].into(),
            controls: [Control::EMPTY; BATCH].into(),
            vectors: Vec::with_capacity(BATCH),
            headers: Vec::with_capacity(BATCH),
        }
    }

    /// Sends all messages, whose ranges refer to `bytes`, and reports problems.
    pub(crate) fn send(
        &mut self,
        socket: &OwnedFd,
        bytes: &[u8],
        batch: &Messages,
        mut report: impl FnMut(usize, Report),
    ) {
        let mut next = 0;
        let mut retried = None;
        while let Some(message) = batch.messages.get(next) {
            let end = batch.messages.len().min(next + BATCH);
            match self.submit(socket, bytes, batch, next..end) {
                Ok(count) => next += count.max(1),
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => {
                    for message in &batch.messages[next..] {
                        report(message.tag, Report::Failed(Errno::AGAIN, message.datagrams.len()));
                    }
                    return;
                }
                Err(errno) if is_icmp(errno) && retried != Some(next) => {
                    report(message.tag, Report::Icmp);
                    retried = Some(next);
                }
                Err(errno) => {
                    if message.segment.is_some() && is_gso_error(errno) {
                        report(message.tag, Report::GsoRejected);
                        self.send_without_gso(socket, bytes, batch, message, &mut report);
                    } else {
                        report(message.tag, Report::Failed(errno, message.datagrams.len()));
                    }
                    next += 1;
                }
            }
        }
    }

    fn send_without_gso(
        &mut self,
        socket: &OwnedFd,
        bytes: &[u8],
        batch: &Messages,
        message: &Message,
        report: &mut impl FnMut(usize, Report),
    ) {
        let mut single = Messages::default();
        let addressing = Addressing {
            to: message.to,
            from: message.from,
            no_gso: true,
        };
        let datagrams = batch.datagrams[message.datagrams.clone()].iter().cloned();
        single.push(message.tag, addressing, datagrams);
        let mut next = 0;
        let mut retried = None;
        while next < single.messages.len() {
            match self.submit(socket, bytes, &single, next..single.messages.len()) {
                Ok(count) => next += count.max(1),
                Err(Errno::INTR) => {}
                Err(errno) if is_icmp(errno) && retried != Some(next) => {
                    report(message.tag, Report::Icmp);
                    retried = Some(next);
                }
                Err(errno) => {
                    report(message.tag, Report::Failed(errno, 1));
                    next += 1;
                }
            }
        }
    }

    /// Sends up to one batch; returns the number of messages sent. An error concerns the first message.
    fn submit(
        &mut self,
        socket: &OwnedFd,
        bytes: &[u8],
        batch: &Messages,
        indexes: Range<usize>,
    ) -> Result<usize, Errno> {
        let messages = &batch.messages[indexes];
        if let [first, ..] = messages
            && let Some(range) = first.plain(batch)
        {
            let bytes = bytes.get(range).ok_or(Errno::FAULT)?;
            return send_plain(socket, bytes, first.to).map(|()| 1);
        }
        // Stop before the next message that is sent with `sendto`.
        let end = messages.iter().position(|message| message.plain(batch).is_some());
        let messages = &messages[..end.unwrap_or(messages.len())];
        self.vectors.clear();
        for message in messages {
            for datagram in &batch.datagrams[message.datagrams.clone()] {
                let bytes = bytes.get(datagram.clone()).ok_or(Errno::FAULT)?;
                self.vectors.push(libc::iovec {
                    // The kernel only reads from it.
                    iov_base: bytes.as_ptr().cast_mut().cast(),
                    iov_len: bytes.len(),
                });
            }
        }
        self.headers.clear();
        let mut vectors = self.vectors.as_mut_slice();
        for ((message, name), control) in messages.iter().zip(&mut self.names).zip(&mut self.controls) {
            let (own, rest) = vectors.split_at_mut(message.datagrams.len());
            vectors = rest;
            let mut header = NO_MESSAGE;
            header.msg_hdr.msg_iov = own.as_mut_ptr();
            header.msg_hdr.msg_iovlen = own.len();
            if let Some(to) = message.to {
                let (bytes, length) = Name::of(to);
                *name = bytes;
                header.msg_hdr.msg_name = std::ptr::from_mut(&mut name.0).cast();
                header.msg_hdr.msg_namelen = length;
            }
            if message.from.is_some() || message.segment.is_some() {
                control.length = 0;
                if let Some(from) = message.from {
                    control.push_source(from);
                }
                if let Some(segment) = message.segment {
                    control.push_segment(segment);
                }
                header.msg_hdr.msg_control = control.bytes.as_mut_ptr().cast();
                header.msg_hdr.msg_controllen = control.length;
            }
            self.headers.push(header);
        }
        let count = libc::c_uint::try_from(self.headers.len()).map_err(|_| Errno::INVAL)?;
        // SAFETY: the descriptor is open for the duration of the call. Each of the `count` headers points at its own
        // part of the vectors, and at a name and a control buffer of this value or at nothing, with their lengths; each
        // vector points into `bytes`, which is borrowed until after the call, and the kernel only reads from it.
        let sent = unsafe {
            libc::sendmmsg(
                socket.as_raw_fd(),
                self.headers.as_mut_ptr(),
                count,
                libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL,
            )
        };
        usize::try_from(sent).map_err(|_| last_error())
    }
}

impl Message {
    /// The range of a single datagram without control messages. For these, `sendto` is cheaper than a sendmmsg header.
    fn plain(&self, batch: &Messages) -> Option<Range<usize>> {
        match &batch.datagrams[self.datagrams.clone()] {
            [range] if self.from.is_none() => Some(range.clone()),
            _ => None,
        }
    }
}

fn send_plain(socket: &OwnedFd, bytes: &[u8], to: Option<SocketAddr>) -> Result<(), Errno> {
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    match to {
        Some(to) => rustix::net::sendto(socket, bytes, flags, &to),
        None => rustix::net::send(socket, bytes, flags),
    }
    .map(drop)
}

/// Whether an error may be specific to GSO: the segments exceed the MTU, or the interface or kernel lacks support.
fn is_gso_error(errno: Errno) -> bool {
    matches!(
        errno,
        Errno::INVAL | Errno::MSGSIZE | Errno::IO | Errno::OPNOTSUPP | Errno::NOPROTOOPT
    )
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;
    use crate::io::recv_batch::{RecvBatch, receive_one};
    use crate::io::udp_socket;

    fn pair() -> (OwnedFd, UdpSocket) {
        let server = UdpSocket::bind("127.0.0.1:0").expect("server");
        let address = server.local_addr().expect("address");
        let client = udp_socket::connect(address, "127.0.0.1:0".parse().expect("local"), false).expect("client");
        (client, server)
    }

    fn ranges(lengths: &[usize]) -> Vec<Range<usize>> {
        let mut end = 0;
        let range = |length: &usize| {
            let start = end;
            end += length;
            start..end
        };
        lengths.iter().map(range).collect()
    }

    #[test]
    fn all_sizes_arrive_intact_and_ordered() {
        let (client, server) = pair();
        let lengths = [0, 3, 3, 3, 1, 0, 1452, 1452, 1453, 9000, 65_507, 5];
        let bytes: Vec<u8> = (0..80_000u32).map(|number| number.to_le_bytes()[0]).collect();
        let mut batch = Messages::default();
        batch.push(0, Addressing::default(), ranges(&lengths).into_iter());
        SendBatch::new().send(&client, &bytes, &batch, |_, report| panic!("{report:?}"));
        let mut buffer = vec![0; 70_000];
        for range in ranges(&lengths) {
            let length = server.recv(&mut buffer).expect("datagram");
            assert!(buffer[..length] == bytes[range], "{length}");
        }
    }

    #[test]
    fn gso_batch_arrives_as_gro_batch() {
        let (client, server) = pair();
        let bytes: Vec<u8> = (0..100u8).collect();
        udp_socket::enable_gro(&client);
        let address = sockets_name(&client);
        server.connect(address).expect("connect");
        let server = OwnedFd::from(server);
        let mut batch = Messages::default();
        batch.push(0, Addressing::default(), ranges(&[30, 30, 30, 10]).into_iter());
        SendBatch::new().send(&server, &bytes, &batch, |_, report| panic!("{report:?}"));
        let mut buffer = vec![0; 70_000];
        let (length, segment) = receive_one(&client, &mut buffer).expect("piece");
        assert_eq!((length, segment), (100, Some(30)));
        assert_eq!(count(length, segment), 4);
        let cut: Vec<Range<usize>> = datagrams(5..105, segment).collect();
        assert_eq!(cut, [5..35, 35..65, 65..95, 95..105]);
        assert_eq!(datagrams(5..5, None).collect::<Vec<_>>(), vec![5..5]);
    }

    #[test]
    fn wildcard_socket_replies_from_destination_address() {
        let listen = crate::io::sockets::Listen {
            address: "0.0.0.0:0".parse().expect("address"),
            freebind: false,
            backlog: 0,
        };
        let listener = udp_socket::listen(listen, false).expect("listener");
        let port = sockets_name(&listener).port();
        let client = UdpSocket::bind("127.0.0.1:0").expect("client");
        client.send_to(b"to the seventh", ("127.0.0.7", port)).expect("send");
        let mut recv_batch = RecvBatch::new();
        rustix::event::poll(
            &mut [rustix::event::PollFd::new(&listener, rustix::event::PollFlags::IN)],
            None,
        )
        .expect("poll");
        assert_eq!(recv_batch.receive(&listener), Ok(1));
        let received = recv_batch.received(0).expect("received");
        assert_eq!(received.client, client.local_addr().expect("address"));
        assert_eq!(received.dialled, Some([127, 0, 0, 7].into()));
        assert_eq!(&recv_batch.bytes()[received.range.clone()], b"to the seventh");
        let mut batch = Messages::default();
        let addressing = Addressing {
            to: Some(received.client),
            from: received.dialled,
            no_gso: false,
        };
        batch.push(0, addressing, std::iter::once(received.range));
        SendBatch::new().send(&listener, recv_batch.bytes(), &batch, |_, report| panic!("{report:?}"));
        let (length, from) = client.recv_from(&mut [0; 100]).expect("reply");
        assert_eq!((length, from.to_string()), (14, format!("127.0.0.7:{port}")));
    }

    #[test]
    fn icmp_error_is_reported_and_retried() {
        let (client, server) = pair();
        let address = server.local_addr().expect("address");
        drop(server);
        let mut batch = Messages::default();
        batch.push(4, Addressing::default(), std::iter::once(0..5));
        let mut send_batch = SendBatch::new();
        send_batch.send(&client, b"first", &batch, |_, report| panic!("{report:?}"));
        // The refusal has come back by now: on the loopback the kernel sends it within the call.
        let server = UdpSocket::bind(address).expect("server");
        let mut reports = Vec::new();
        send_batch.send(&client, b"again", &batch, |tag, report| reports.push((tag, report)));
        assert_eq!(reports, [(4, Report::Icmp)]);
        let mut buffer = [0; 9];
        let length = server.recv(&mut buffer).expect("datagram");
        assert_eq!(&buffer[..length], b"again");
    }

    fn sockets_name(socket: &OwnedFd) -> SocketAddr {
        let name = rustix::net::getsockname(socket).expect("name");
        SocketAddr::try_from(name).expect("address")
    }
}
