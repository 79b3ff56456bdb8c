//! System calls, sockets, epoll and io_uring.

pub(crate) mod abort;
pub(crate) mod alarm;
pub(crate) mod clock;
pub(crate) mod driver;
pub(crate) mod error_queue;
pub mod host;
pub mod memory;
pub(crate) mod neighbors;
pub(crate) mod port_probe;
pub(crate) mod recv_batch;
pub(crate) mod send_batch;
mod sockaddr;
pub(crate) mod sockets;
pub(crate) mod token;
pub(crate) mod transparent;
pub(crate) mod udp_socket;
pub(crate) mod uring;
