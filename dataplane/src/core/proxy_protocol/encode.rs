//! Writing headers.

use super::{Addresses, Tlvs, Transport, Version, tlv, v1, v2};

/// `PP2_CLIENT_SSL`: the client connected with TLS (section 2.2.6).
const CLIENT_SSL: u8 = 0x01;
/// `PP2_CLIENT_CERT_CONN`: it presented a certificate on this connection.
const CLIENT_CERTIFICATE: u8 = 0x02;
/// `PP2_CLIENT_CERT_SESS`: it presented one in this TLS session.
const CLIENT_CERTIFICATE_BEFORE: u8 = 0x04;

/// The contents of a header to encode.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    /// The original addresses.
    pub addresses: Addresses,
    /// The transport. Datagrams always get version 2.
    pub transport: Transport,
    /// The server name that the client asked for.
    pub authority: Option<&'a str>,
    /// The application protocol that it offers first.
    pub protocol: Option<&'a str>,
    /// The session ID, truncated to 128 bytes.
    pub unique_id: &'a str,
    /// The client's TLS details, if TLS is terminated.
    pub secured: Option<Secured<'a>>,
    /// The inbound header's TLVs, forwarded unless another field overrides them.
    pub passed_on: Option<&'a Tlvs>,
    /// Whether the header carries a checksum.
    pub checked: bool,
}

/// A client's TLS details.
#[derive(Clone, Copy, Debug)]
pub struct Secured<'a> {
    /// Its version, such as `TLSv1.3`.
    pub version: &'a str,
    /// The verified client certificate.
    pub certificate: Option<ClientCertificate<'a>>,
}

/// A client's certificate.
#[derive(Clone, Copy, Debug)]
pub struct ClientCertificate<'a> {
    /// The common name of its subject.
    pub common_name: Option<&'a str>,
    /// The certificate in DER, for its subject and alternative names.
    pub der: &'a [u8],
}

/// Appends the header. Version 1 has room for the addresses alone.
pub fn encode(version: Version, message: &Message<'_>, bytes: &mut Vec<u8>) {
    match (version, message.transport) {
        (Version::V1, Transport::Stream) => v1::write(&message.addresses, bytes),
        (Version::V1, Transport::Datagram) | (Version::V2, _) => {
            let carried = (&message.addresses, message.transport);
            v2::write(carried, message.checked, |bytes| tlvs(message, bytes), bytes);
        }
    }
}

fn tlvs(message: &Message<'_>, bytes: &mut Vec<u8>) {
    if let Some(protocol) = message.protocol {
        tlv::write(tlv::ALPN, protocol.as_bytes(), bytes);
    }
    if let Some(authority) = message.authority {
        tlv::write(tlv::AUTHORITY, authority.as_bytes(), bytes);
    }
    let id = message.unique_id.as_bytes();
    if !id.is_empty() {
        tlv::write(tlv::UNIQUE_ID, &id[..id.len().min(tlv::LONGEST_UNIQUE_ID)], bytes);
    }
    if let Some(secured) = &message.secured {
        ssl(secured, bytes);
    }
    for (kind, value) in message.passed_on.into_iter().flat_map(Tlvs::iter) {
        let known = match kind {
            tlv::ALPN => message.protocol.is_some(),
            tlv::AUTHORITY => message.authority.is_some(),
            tlv::UNIQUE_ID => !id.is_empty(),
            tlv::SSL => message.secured.is_some(),
            // These apply only to the inbound header.
            tlv::CRC32C | tlv::NOOP => true,
            _ => false,
        };
        if !known {
            tlv::write(kind, value, bytes);
        }
    }
}

fn ssl(secured: &Secured<'_>, bytes: &mut Vec<u8>) {
    let mut value = Vec::new();
    let certificate = secured.certificate.as_ref();
    value.push(match certificate {
        Some(_) => CLIENT_SSL | CLIENT_CERTIFICATE | CLIENT_CERTIFICATE_BEFORE,
        None => CLIENT_SSL,
    });
    // 0 says that a certificate was shown and verified.
    value.extend_from_slice(&u32::from(certificate.is_none()).to_be_bytes());
    tlv::write(tlv::SSL_VERSION, secured.version.as_bytes(), &mut value);
    if let Some(certificate) = certificate {
        if let Some(name) = certificate.common_name {
            tlv::write(tlv::SSL_COMMON_NAME, name.as_bytes(), &mut value);
        }
        tlv::write(tlv::SSL_CLIENT_CERTIFICATE, certificate.der, &mut value);
    }
    tlv::write(tlv::SSL, &value, bytes);
}
