//! Writes the PROXY protocol header toward an endpoint.
//!
//! The header is built after the connect, so each attempt gets its own. It is sent together with any client data
//! received by then.

use std::net::IpAddr;

use guideway_plan::plan::ProxyOut;
use rustix::net::SendFlags;

use crate::core::client_hello::Version as TlsVersion;
use crate::core::proxy_protocol::{self, Addresses, ClientCertificate, Message, Secured, Transport};
use crate::core::session::Side;
use crate::listener::session_ids::{local_id, session_name, version};
use crate::tcp::listing::first;
use crate::tcp::record::{Pending, Record};
use crate::tcp::transfer::{RecvResult, recv, retry};
use crate::tcp::upstream::Upstream;

/// Maximum client bytes sent together with the header.
const COALESCED_BYTES: usize = 16 << 10;

impl Upstream<'_> {
    /// Prepends the header to the buffered client data, if the endpoint expects one.
    pub(super) fn prepend_proxy_header(&mut self) {
        let Some(mut bytes) = self.encode_proxy_header() else {
            return;
        };
        let header = bytes.len();
        let record = &mut *self.record;
        let half = Side::Client.index();
        match std::mem::take(&mut record.pending[half]) {
            Pending::Buffered(buffered) => bytes.extend_from_slice(&buffered.bytes[buffered.sent..]),
            _ if record.terminates_tls(Side::Client) => {}
            _ => {
                let scratch = &mut self.transfer.scratch[..COALESCED_BYTES];
                // The next receive sees an EOF or error again.
                if let RecvResult::Bytes(taken) = recv(&mut record.client, scratch) {
                    bytes.extend_from_slice(&scratch[..taken]);
                    record.stats.inspect(Side::Client, &scratch[..taken]);
                    self.stats.relayed(&mut record.stats, Side::Client, taken);
                    self.transfer.shared.take_buffer(&record.stats.listener, taken);
                }
            }
        }
        self.transfer.shared.take_buffer(&record.stats.listener, header);
        record.pending[half] = Pending::keep(bytes.into_boxed_slice());
    }

    /// Sends the header before a TLS handshake with the endpoint; `false` if it cannot be sent.
    pub(super) fn send_proxy_header(&mut self) -> bool {
        let Some(bytes) = self.encode_proxy_header() else {
            return true;
        };
        let Some(port) = &self.record.endpoint else {
            return false;
        };
        // The ClientHello follows at once, in the same segment. A new connection has room for both.
        let flags = SendFlags::NOSIGNAL | SendFlags::MORE;
        retry(|| rustix::net::send(&port.socket, &bytes, flags)) == Ok(bytes.len())
    }

    fn encode_proxy_header(&mut self) -> Option<Vec<u8>> {
        let record = &mut *self.record;
        let out = record.session_settings.proxy?;
        record.stats.set_header_sent(self.now);
        let id = local_id(guideway_plan::node::Protocol::Tcp, self.worker_index, self.key);
        let name = session_name(self.shared, id);
        let mut bytes = Vec::with_capacity(256);
        write(record, self.shared.config.data_address, out, &name, &mut bytes);
        Some(bytes)
    }
}

/// The certificate that the client presented, if it was verified.
fn certificate(record: &Record) -> Option<ClientCertificate<'_>> {
    let tls = record.tls.as_ref()?;
    let der = tls.streams[Side::Client.index()].as_ref()?.peer_certificate()?;
    let identity = tls.identity.as_deref()?;
    Some(ClientCertificate {
        common_name: identity.common_name.as_deref(),
        der,
    })
}

fn write(record: &Record, data_address: Option<IpAddr>, out: ProxyOut, name: &str, bytes: &mut Vec<u8>) {
    let proxy_header = record.proxy_header();
    let dialled = match proxy_header {
        Some(proxy_header) => proxy_header.dialled,
        None => record.stats.local_address(data_address, &record.client.socket),
    };
    let hello = record.tls.as_ref().and_then(|tls| tls.hello.as_deref());
    let protocol = hello.and_then(|hello| first(hello.protocols.as_ref()?));
    let secured = hello
        .filter(|_| record.terminates_tls(Side::Client))
        .map(|hello| Secured {
            version: if hello.version == TlsVersion::Tls13 {
                "TLSv1.3"
            } else {
                "TLSv1.2"
            },
            certificate: certificate(record),
        });
    let message = Message {
        addresses: Addresses::new(record.stats.client, dialled),
        transport: Transport::Stream,
        authority: hello.and_then(|hello| hello.name.as_deref()),
        protocol: protocol.as_deref(),
        unique_id: name,
        secured,
        passed_on: proxy_header.map(|proxy_header| &proxy_header.tlvs),
        checked: out.checksum,
    };
    proxy_protocol::encode(version(out), &message, bytes);
}
