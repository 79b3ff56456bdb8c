//! The socket operations of a handover to the kernel: pausing a connection, and reading its TCP state in repair mode (`TCP_REPAIR`).
//! They need `CAP_NET_ADMIN`.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};

use guideway_accounting::handover::{OMIT_OPTIONS, OMIT_SACK, OMIT_TIMESTAMPS, SocketState};
use rustix::io::Errno;
use rustix::net::sockopt;
use socket2::{SockFilter, SockRef};

use super::tcp_info::tcp_info;
use super::{local_address, peer_address, set_option, set_transparent};

const TCP_RECV_QUEUE: libc::c_int = 1;
const TCP_SEND_QUEUE: libc::c_int = 2;
const REPAIR_OFF: libc::c_int = 0;
const REPAIR_OFF_WITHOUT_PROBE: libc::c_int = -1;

const TCPI_OPT_TIMESTAMPS: u8 = 1;
const TCPI_OPT_SACK: u8 = 2;
const TCPI_OPT_WSCALE: u8 = 4;
const TCPI_OPT_ECN: u8 = 8;
const TIMESTAMP_OPTION_BYTES: u32 = 12;

/// Unsent bytes that a socket takes before its handover. A pause lasts until they are delivered.
const UNSENT_BYTES: libc::c_int = 64 << 10;

/// The TCP options negotiated in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Negotiated {
    /// Timestamps and SACK.
    pub(crate) options: u8,
    /// The largest payload that the socket sends.
    pub(crate) mss: u32,
}

pub(crate) fn negotiated(socket: &OwnedFd) -> Option<Negotiated> {
    tcp_info(socket).map(|(info, _)| Negotiated {
        options: info.tcpi_options & (TCPI_OPT_TIMESTAMPS | TCPI_OPT_SACK),
        mss: info.tcpi_snd_mss,
    })
}

/// Binds an endpoint socket to a floating address, from which it can go on sending after that has left the node.
pub(crate) fn bind(socket: &OwnedFd, source: SocketAddr) -> Result<(), Errno> {
    sockopt::set_socket_reuseaddr(socket, true)?;
    match source {
        SocketAddr::V4(_) => set_transparent(socket).map_err(|_| Errno::PERM)?,
        SocketAddr::V6(_) => sockopt::set_ipv6_freebind(socket, true)?,
    }
    rustix::net::bind(socket, &source)
}

/// Prepares both sockets before the connect. The endpoint's segments will reach the client whole, so it is offered the client's MSS,
/// and only the options that the client has.
pub(crate) fn prepare(client: &OwnedFd, endpoint: &OwnedFd) {
    if let Some(Negotiated { options, mss }) = negotiated(client) {
        let mss = mss + u32::from(options & TCPI_OPT_TIMESTAMPS) * TIMESTAMP_OPTION_BYTES;
        // Only loopback's MSS is out of range, and its clients are never handed over.
        set_option(endpoint, libc::IPPROTO_TCP, libc::TCP_MAXSEG, mss.cast_signed()).ok();
        let lacks = |option: u8, bit: i32| if options & option == 0 { bit } else { 0 };
        let omitted = lacks(TCPI_OPT_TIMESTAMPS, OMIT_TIMESTAMPS) | lacks(TCPI_OPT_SACK, OMIT_SACK);
        if omitted != 0 {
            set_option(endpoint, libc::SOL_SOCKET, libc::SO_PRIORITY, OMIT_OPTIONS | omitted).ok();
        }
    }
    for socket in [client, endpoint] {
        set_option(socket, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, UNSENT_BYTES).ok();
    }
}

/// Undoes the limit of [`prepare`] for a connection that stays in the proxy.
pub(crate) fn lift_send_limit(socket: &OwnedFd) {
    set_option(socket, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, 0).ok();
}

/// The bytes that the socket has received but the process has not read.
pub(crate) fn unread(socket: &OwnedFd) -> u64 {
    rustix::io::ioctl_fionread(socket).unwrap_or(u64::MAX / 8)
}

/// Makes the socket take only the headers of segments, and no FIN. TCP never lets a filter cut into the header.
pub(crate) fn pause(socket: &OwnedFd) -> io::Result<()> {
    const LOAD_BYTE: u16 = 0x30;
    const JUMP_IF_SET: u16 = 0x45;
    const KEEP_BYTES: u16 = 0x06;
    const FLAGS_OFFSET: u32 = 13;
    const FIN: u32 = 1;
    SockRef::from(socket).attach_filter(&[
        SockFilter::new(LOAD_BYTE, 0, 0, FLAGS_OFFSET),
        SockFilter::new(JUMP_IF_SET, 0, 1, FIN),
        SockFilter::new(KEEP_BYTES, 0, 0, 0),
        SockFilter::new(KEEP_BYTES, 0, 0, 1),
    ])
}

/// Ends a pause, if there is one.
pub(crate) fn resume(socket: &OwnedFd) {
    SockRef::from(socket).detach_filter().ok();
}

/// Enters repair mode, in which closing the socket sends nothing, and reads its state.
pub(crate) fn enter(socket: &OwnedFd) -> Result<SocketState, Errno> {
    // Sends a delayed ACK now, which would otherwise never be sent.
    sockopt::set_tcp_quickack(socket, true)?;
    set_option(socket, libc::IPPROTO_TCP, libc::TCP_REPAIR, 1)?;
    let next = |queue| {
        set_option(socket, libc::IPPROTO_TCP, libc::TCP_REPAIR_QUEUE, queue)?;
        tcp_option(socket, libc::TCP_QUEUE_SEQ)
    };
    let (info, _) = tcp_info(socket).ok_or(Errno::INVAL)?;
    let scales = if info.tcpi_options & TCPI_OPT_WSCALE != 0 {
        info.tcpi_snd_rcv_wscale
    } else {
        0
    };
    Ok(SocketState {
        local: local_address(socket),
        peer: peer_address(socket)?,
        next_to_send: next(TCP_SEND_QUEUE)?,
        next_to_receive: next(TCP_RECV_QUEUE)?,
        timestamp: tcp_option(socket, libc::TCP_TIMESTAMP)?,
        own_scale: scales >> 4,
        peer_scale: scales & 15,
        has_ecn: info.tcpi_options & TCPI_OPT_ECN != 0,
    })
}

/// The peer's initial sequence number minus the socket's own, give or take a SYN and a FIN. The queues must be empty.
pub(crate) fn handshake_difference(socket: &OwnedFd, state: &SocketState) -> Option<u32> {
    let (info, _) = tcp_info(socket)?;
    let since = u32::try_from(info.tcpi_bytes_received.wrapping_sub(info.tcpi_bytes_acked) % (1 << 32)).ok()?;
    let now = state.next_to_receive.wrapping_sub(state.next_to_send);
    Some(now.wrapping_sub(since))
}

/// Leaves repair mode. With `probe` it sends a window probe, which the peer answers with an ACK.
pub(crate) fn leave(socket: &OwnedFd, probe: bool) {
    let off = if probe { REPAIR_OFF } else { REPAIR_OFF_WITHOUT_PROBE };
    set_option(socket, libc::IPPROTO_TCP, libc::TCP_REPAIR, off).ok();
    // That has cleared it, which would keep a listener from binding the port.
    sockopt::set_socket_reuseaddr(socket, true).ok();
}

/// Asks the peer for an ACK.
pub(crate) fn probe(socket: &OwnedFd) {
    if set_option(socket, libc::IPPROTO_TCP, libc::TCP_REPAIR, 1).is_ok() {
        leave(socket, true);
    }
}

/// Whether the connection is open, with a FIN from the peer exactly if `has_ended`.
pub(crate) fn is_open(socket: &OwnedFd, has_ended: bool) -> bool {
    const ESTABLISHED: u8 = 1;
    const FIN_WAIT2: u8 = 5;
    const CLOSE_WAIT: u8 = 8;
    tcp_info(socket).is_some_and(|(info, _)| match info.tcpi_state {
        ESTABLISHED | FIN_WAIT2 => !has_ended,
        CLOSE_WAIT => has_ended,
        _ => false,
    })
}

fn tcp_option(socket: &OwnedFd, option: libc::c_int) -> Result<u32, Errno> {
    let (mut value, mut length): (u32, libc::socklen_t) = (0, 4);
    // SAFETY: the descriptor is open for the duration of the call, and the kernel writes at most `length` bytes, the size of `value`.
    let result = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            option,
            (&raw mut value).cast(),
            &raw mut length,
        )
    };
    (result == 0).then_some(value).ok_or(Errno::INVAL)
}
