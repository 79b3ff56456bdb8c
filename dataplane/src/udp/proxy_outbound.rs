//! Outbound PROXY headers for UDP, on a flow's first datagram or on all of them.
//!
//! Header and payload are copied into one buffer and sent by system call, also with io_uring. A datagram that becomes
//! too long is dropped and counted like any other.

use std::ops::Range;

use guideway_plan::node::Protocol;
use guideway_plan::plan::ProxyVersion;

use crate::core::proxy_protocol::{self, Addresses, Message, Transport, Version};
use crate::core::slab::Key;
use crate::listener::session_ids::{local_id, session_name};
use crate::state::Shared;
use crate::udp::record::Record;

/// A flow's encoded PROXY header.
#[derive(Debug)]
pub(super) struct ProxyHeader {
    header: Box<[u8]>,
    /// Whether every datagram gets it, or only the first.
    pub(super) each: bool,
}

impl ProxyHeader {
    /// Copies `datagrams` from `received` to `out` with the header prepended, and updates their ranges.
    pub(super) fn prepend(&self, received: &[u8], datagrams: &mut [Range<usize>], out: &mut Vec<u8>) {
        out.clear();
        for (number, range) in datagrams.iter_mut().enumerate() {
            let start = out.len();
            if self.each || number == 0 {
                out.extend_from_slice(&self.header);
            }
            out.extend_from_slice(&received[range.clone()]);
            *range = start..out.len();
        }
    }
}

impl Record {
    /// Encodes the flow's PROXY header, if its endpoint expects one.
    pub(super) fn prepare_proxy_header(&mut self, shared: &Shared, worker_index: usize, key: Key) {
        let endpoint_state = self.listener_state.base.endpoint(self.attempt, shared);
        let Some(out) = endpoint_state.and_then(|endpoint_state| endpoint_state.session_settings.proxy) else {
            return;
        };
        // Version 1 has no form for datagrams.
        if out.version == ProxyVersion::V1 {
            return;
        }
        let name = session_name(shared, local_id(Protocol::Udp, worker_index, key));
        let server_name = self.server_name();
        let message = Message {
            addresses: Addresses::new(self.id.client(), self.id.dialled()),
            transport: Transport::Datagram,
            authority: server_name.as_deref(),
            protocol: None,
            unique_id: &name,
            secured: None,
            passed_on: None,
            checked: out.checksum,
        };
        let mut header = Vec::new();
        proxy_protocol::encode(Version::V2, &message, &mut header);
        self.proxy_header = Some(Box::new(ProxyHeader {
            header: header.into_boxed_slice(),
            each: out.each_datagram,
        }));
    }
}
