//! The type-length-value fields of version 2 (section 2.2).

use super::BadHeader;

/// The application protocol (2.2.1).
pub const ALPN: u8 = 0x01;
/// The host name that the client asked for (2.2.2).
pub const AUTHORITY: u8 = 0x02;
/// The header's checksum (2.2.3).
pub const CRC32C: u8 = 0x03;
/// Padding (2.2.4).
pub const NOOP: u8 = 0x04;
/// A connection ID of up to 128 bytes (2.2.5).
pub const UNIQUE_ID: u8 = 0x05;
/// The client's TLS details (2.2.6).
pub const SSL: u8 = 0x20;
/// In [`SSL`]: the version of TLS.
pub(crate) const SSL_VERSION: u8 = 0x21;
/// In [`SSL`]: the common name of the client's certificate.
pub(crate) const SSL_COMMON_NAME: u8 = 0x22;
/// In [`SSL`]: the client's certificate in DER.
pub(crate) const SSL_CLIENT_CERTIFICATE: u8 = 0x28;

/// The longest [`UNIQUE_ID`].
pub(crate) const LONGEST_UNIQUE_ID: usize = 128;

/// The raw TLVs of one header, bounded by the header limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tlvs(Box<[u8]>);

impl Tlvs {
    /// The TLVs as they were in the header.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The reverse of [`Tlvs::as_bytes`]; empty for any other bytes.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Tlvs {
        Tlvs::read(bytes).unwrap_or_default()
    }

    /// Takes the rest of a header, which TLVs must fill exactly.
    pub(super) fn read(bytes: &[u8]) -> Result<Tlvs, BadHeader> {
        let mut left = bytes;
        while !left.is_empty() {
            let (kind, value, rest) = split(left).ok_or(BadHeader::Tlv)?;
            let fits = match kind {
                CRC32C => value.len() == 4,
                UNIQUE_ID => value.len() <= LONGEST_UNIQUE_ID,
                _ => true,
            };
            if !fits {
                return Err(BadHeader::Tlv);
            }
            left = rest;
        }
        Ok(Tlvs(bytes.into()))
    }

    /// Every TLV: its type and value, in the order of the header.
    pub fn iter(&self) -> impl Iterator<Item = (u8, &[u8])> {
        let mut left = &*self.0;
        std::iter::from_fn(move || {
            let (kind, value, rest) = split(left)?;
            left = rest;
            Some((kind, value))
        })
    }

    /// The value of the first TLV of a type.
    pub fn get(&self, kind: u8) -> Option<&[u8]> {
        self.iter().find(|(other, _)| *other == kind).map(|(_, value)| value)
    }

    /// A TLV's value as text; `None` if it is not UTF-8.
    pub fn text(&self, kind: u8) -> Option<&str> {
        std::str::from_utf8(self.get(kind)?).ok()
    }

    /// How many bytes they take.
    pub fn length(&self) -> usize {
        self.0.len()
    }
}

/// The first TLV and what follows it.
fn split(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (head, rest) = bytes.split_first_chunk::<3>()?;
    let [kind, high, low] = *head;
    let (value, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes([high, low])))?;
    Some((kind, value, rest))
}

/// Appends a TLV; a value of more than 65 535 bytes is left out.
pub(super) fn write(kind: u8, value: &[u8], bytes: &mut Vec<u8>) {
    if let Ok(length) = u16::try_from(value.len()) {
        bytes.push(kind);
        bytes.extend_from_slice(&length.to_be_bytes());
        bytes.extend_from_slice(value);
    }
}
