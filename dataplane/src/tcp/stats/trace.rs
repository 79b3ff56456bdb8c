//! Reports a connection's steps to packet traces.

use std::net::SocketAddr;
use std::num::NonZeroI32;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use guideway_accounting::Names;
use guideway_plan::node::Protocol;
use guideway_plan::trace::{Packet, PacketKind, Step, TraceEvent};

use super::{SessionStats, TcpStats};
use crate::core::close_reason::CloseReason;
use crate::core::failure_patterns::TrafficFlags;
use crate::core::session::Side;
use crate::io::sockets;
use crate::telemetry::trace;

impl TcpStats {
    pub(in crate::tcp) fn trace_accepted(&self, names: &Arc<Names>, client: SocketAddr, socket: &OwnedFd) {
        if self.is_traced(names, client) {
            let to = sockets::local_address(socket);
            self.tracer.record(&trace::event(names, (client, to), Step::Accepted));
        }
    }

    /// Calls `step` only if the session is traced.
    #[inline]
    pub(in crate::tcp) fn trace(&self, session: &SessionStats, step: impl FnOnce() -> Step) {
        if self.tracer.is_active() {
            self.trace_session(session, None, None, step);
        }
    }

    #[inline]
    pub(super) fn trace_relayed(&self, session: &SessionStats, from: Side, bytes: u64) {
        if self.tracer.is_active() {
            let (from, kind) = (trace::peer(from), PacketKind::Stream);
            self.trace_session(session, None, Some(Packet { from, kind, bytes }), || Step::Forwarded);
        }
    }

    pub(super) fn trace_closed(&self, session: &SessionStats, reason: CloseReason, socket: &OwnedFd) {
        if self.tracer.is_active() {
            self.trace_session(session, Some(socket.as_fd()), None, || {
                match session.marks.any(TrafficFlags::CONNECTED) {
                    true => Step::Closed(reason.as_str().to_owned()),
                    false => Step::Refused(reason.as_str().to_owned()),
                }
            });
        }
    }

    #[inline]
    fn is_traced(&self, names: &Arc<Names>, client: SocketAddr) -> bool {
        self.tracer.is_active() && self.tracer.covers(Protocol::Tcp, client.ip(), names.socket.port)
    }

    #[cold]
    fn trace_session(
        &self,
        session: &SessionStats,
        socket: Option<BorrowedFd<'_>>,
        packet: Option<Packet>,
        step: impl FnOnce() -> Step,
    ) {
        let names = &session.listener.names;
        if !self.is_traced(names, session.client) {
            return;
        }
        let own = session.socket.map(NonZeroI32::get);
        // SAFETY: only `Record::new` sets it, to the client socket that the record owns for as long as these statistics.
        let own = own.map(|socket| unsafe { BorrowedFd::borrow_raw(socket) });
        let Some(socket) = socket.or(own) else { return };
        self.tracer.record(&TraceEvent {
            packet,
            endpoint: session.endpoint.as_ref().map(|endpoint| endpoint.target()),
            ..trace::event(names, (session.client, sockets::local_address(socket)), step())
        });
    }
}
