//! TCP sessions of one worker, from accept to close.

mod accept;
pub(crate) mod acceptor;
mod acme;
mod connect;
mod handover;
mod interest;
mod kernel_handover;
mod leases;
mod listing;
mod pipe;
mod preread;
mod proxy_inbound;
mod proxy_outbound;
mod record;
mod replan;
mod reserve;
pub(crate) mod sessions;
mod start_tls;
mod stats;
mod timers;
mod tls_shutdown;
mod tls_state;
mod tls_transfer;
mod transfer;
mod upstream;
pub(crate) mod uring;
mod wait_queue;
