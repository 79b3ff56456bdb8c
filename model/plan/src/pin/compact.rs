//! The binary form of pins in the log and in snapshots, written into JSON as base64.
//!
//! A version byte, an endpoint table, then one row per pin. Numbers are LEB128, everything else is big-endian:
//!
//! ```text
//! endpoints   count, then for each: 4 or 6, the address, the port
//! change      pool, flow, 0 to release or the endpoint index plus 1
//! hold        pool minus the previous row's, flow, endpoint index, serial minus the floor
//! flow        protocol number (bit 7: client-IP, bit 6: IPv4), listener port, address, client port (not for client-IP)
//! ```
//!
//! Endpoints come first, then for holds the floor of their serials, then rows to the end. With ten thousand pools the row
//! of an IPv6 flow takes at most 25 bytes in the log and 32 in a snapshot (34 and 43 in base64), one of IPv4 takes 12
//! less. An endpoint adds 19 bytes, or 7, once for all rows that name it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use super::{PinChange, PinKey, PoolNumber};
use crate::flow::FlowKey;

/// The only supported format version.
const FORMAT_VERSION: u8 = 1;
const RELEASE: u64 = 0;

const V4: u8 = 4;
const V6: u8 = 6;
const CLIENT_IP: u8 = 0x80;
const SHORT: u8 = 0x40;
/// The prefix of an IPv4-mapped IPv6 address.
const MAPPED_PREFIX: [u8; 12] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff];

/// An error in decoding binary pins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompactError {
    /// The text is not Base64.
    #[error("pins are not base64")]
    InvalidBase64,
    /// The format byte is unknown.
    #[error("pins are in format {0}, this binary reads format {FORMAT_VERSION}")]
    UnknownVersion(u8),
    /// The data is truncated.
    #[error("pins are truncated")]
    Truncated,
    /// A number is out of range.
    #[error("a number in the pins is too large")]
    TooLarge,
    /// An address is invalid.
    #[error("a pinned endpoint has neither an IPv4 nor an IPv6 address")]
    NoAddress,
    /// A flow key is invalid.
    #[error("a pin has an invalid flow key")]
    NoFlow,
    /// An endpoint is missing.
    #[error("a pin names an endpoint that is not listed")]
    NoEndpoint,
}

/// One hold in a snapshot: key, endpoint and serial.
pub type Row = (PinKey, SocketAddr, u64);

/// Changes of a batch, for serde.
pub(crate) mod changes {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    use crate::pin::PinChange;

    pub(crate) fn serialize<S: Serializer>(changes: &[PinChange], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&super::write_changes(changes))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<PinChange>, D::Error> {
        let text = std::borrow::Cow::<'de, str>::deserialize(deserializer)?;
        super::read_changes(&text).map_err(D::Error::custom)
    }
}

/// Encodes changes, preserving their order.
pub(crate) fn write_changes(changes: &[PinChange]) -> String {
    let mut indices = EndpointTable::of(changes.iter().filter_map(|change| change.endpoint));
    let mut bytes = indices.header();
    for change in changes {
        number(&mut bytes, change.key.pool.0.into());
        flow(&mut bytes, &change.key.flow);
        let endpoint = change
            .endpoint
            .map_or(RELEASE, |endpoint| indices.index_of(endpoint) + 1);
        number(&mut bytes, endpoint);
    }
    STANDARD_NO_PAD.encode(bytes)
}

pub(crate) fn read_changes(text: &str) -> Result<Vec<PinChange>, CompactError> {
    let bytes = STANDARD_NO_PAD.decode(text).map_err(|_| CompactError::InvalidBase64)?;
    let mut reader = Reader(&bytes);
    let endpoints = reader.header()?;
    let mut changes = Vec::new();
    while !reader.0.is_empty() {
        let pool = reader.pool(PoolNumber(0))?;
        let key = PinKey {
            pool,
            flow: reader.flow()?,
        };
        let endpoint = match reader.number()?.checked_sub(1) {
            None => None,
            Some(index) => Some(endpoint_at(&endpoints, index)?),
        };
        changes.push(PinChange { key, endpoint });
    }
    Ok(changes)
}

/// Encodes holds, which must be in key order.
pub fn write_rows(rows: &[Row]) -> String {
    let mut indices = EndpointTable::of(rows.iter().map(|(_, endpoint, _)| *endpoint));
    let floor = rows.iter().map(|(.., serial)| *serial).min().unwrap_or(0);
    let mut bytes = indices.header();
    number(&mut bytes, floor);
    let mut before = PoolNumber(0);
    for (key, endpoint, serial) in rows {
        number(&mut bytes, key.pool.0.saturating_sub(before.0).into());
        before = key.pool;
        flow(&mut bytes, &key.flow);
        number(&mut bytes, indices.index_of(*endpoint));
        number(&mut bytes, serial - floor);
    }
    STANDARD_NO_PAD.encode(bytes)
}

/// Decodes the output of [`write_rows`].
pub fn read_rows(text: &str) -> Result<Vec<Row>, CompactError> {
    let bytes = STANDARD_NO_PAD.decode(text).map_err(|_| CompactError::InvalidBase64)?;
    let mut reader = Reader(&bytes);
    let endpoints = reader.header()?;
    let floor = reader.number()?;
    let mut before = PoolNumber(0);
    let mut rows = Vec::new();
    while !reader.0.is_empty() {
        let pool = reader.pool(before)?;
        before = pool;
        let key = PinKey {
            pool,
            flow: reader.flow()?,
        };
        let endpoint = endpoint_at(&endpoints, reader.number()?)?;
        let serial = floor.checked_add(reader.number()?).ok_or(CompactError::TooLarge)?;
        rows.push((key, endpoint, serial));
    }
    Ok(rows)
}

/// Normalizes an address as tables and flows do: unmaps IPv4-mapped addresses and drops the scope ID.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// The sorted endpoint table, with each endpoint's index.
struct EndpointTable(BTreeMap<SocketAddr, u64>);

impl EndpointTable {
    fn of(endpoints: impl Iterator<Item = SocketAddr>) -> EndpointTable {
        let mut indices: BTreeMap<SocketAddr, u64> = endpoints.map(|endpoint| (canonical(endpoint), 0)).collect();
        for (index, number) in indices.values_mut().zip(0..) {
            *index = number;
        }
        EndpointTable(indices)
    }

    fn index_of(&mut self, endpoint: SocketAddr) -> u64 {
        self.0.get(&canonical(endpoint)).copied().unwrap_or_default()
    }

    fn header(&self) -> Vec<u8> {
        let mut bytes = vec![FORMAT_VERSION];
        number(&mut bytes, self.0.len() as u64);
        for endpoint in self.0.keys() {
            match endpoint.ip() {
                IpAddr::V4(ip) => {
                    bytes.push(V4);
                    bytes.extend_from_slice(&ip.octets());
                }
                IpAddr::V6(ip) => {
                    bytes.push(V6);
                    bytes.extend_from_slice(&ip.octets());
                }
            }
            bytes.extend_from_slice(&endpoint.port().to_be_bytes());
        }
        bytes
    }
}

fn number(bytes: &mut Vec<u8>, mut number: u64) {
    loop {
        let low = number.to_le_bytes()[0] & 0x7f;
        number >>= 7;
        if number == 0 {
            bytes.push(low);
            return;
        }
        bytes.push(low | 0x80);
    }
}

fn flow(bytes: &mut Vec<u8>, key: &FlowKey) {
    let [head, p0, p1, address @ .., c0, c1] = key.bytes();
    let (prefix, v4) = address.split_at(MAPPED_PREFIX.len());
    let is_short = prefix == MAPPED_PREFIX;
    bytes.push(if is_short { head | SHORT } else { head });
    bytes.extend_from_slice(&[p0, p1]);
    bytes.extend_from_slice(if is_short { v4 } else { &address });
    if head & CLIENT_IP == 0 {
        bytes.extend_from_slice(&[c0, c1]);
    }
}

fn endpoint_at(endpoints: &[SocketAddr], index: u64) -> Result<SocketAddr, CompactError> {
    let index = usize::try_from(index).map_err(|_| CompactError::NoEndpoint)?;
    endpoints.get(index).copied().ok_or(CompactError::NoEndpoint)
}

/// A cursor over the remaining input.
struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    /// Reads the endpoint table. Allocation is bounded by the input length.
    fn header(&mut self) -> Result<Vec<SocketAddr>, CompactError> {
        let [form] = self.array()?;
        if form != FORMAT_VERSION {
            return Err(CompactError::UnknownVersion(form));
        }
        let count = self.number()?;
        let mut endpoints = Vec::new();
        for _ in 0..count {
            endpoints.push(self.endpoint()?);
        }
        Ok(endpoints)
    }

    fn endpoint(&mut self) -> Result<SocketAddr, CompactError> {
        let ip = match self.array()? {
            [V4] => IpAddr::V4(Ipv4Addr::from(self.array::<4>()?)),
            [V6] => IpAddr::V6(Ipv6Addr::from(self.array::<16>()?)),
            _ => return Err(CompactError::NoAddress),
        };
        let port = u16::from_be_bytes(self.array()?);
        Ok(canonical(SocketAddr::new(ip, port)))
    }

    fn pool(&mut self, before: PoolNumber) -> Result<PoolNumber, CompactError> {
        let more = u32::try_from(self.number()?).map_err(|_| CompactError::TooLarge)?;
        let pool = before.0.checked_add(more);
        pool.map(PoolNumber).ok_or(CompactError::TooLarge)
    }

    fn flow(&mut self) -> Result<FlowKey, CompactError> {
        let mut key = [0; FlowKey::LENGTH];
        let [head] = self.array()?;
        key[0] = head & !SHORT;
        key[1..3].copy_from_slice(&self.array::<2>()?);
        if head & SHORT == 0 {
            key[3..19].copy_from_slice(&self.array::<16>()?);
        } else {
            key[3..15].copy_from_slice(&MAPPED_PREFIX);
            key[15..19].copy_from_slice(&self.array::<4>()?);
        }
        if head & CLIENT_IP == 0 {
            key[19..].copy_from_slice(&self.array::<2>()?);
        }
        FlowKey::from_bytes(key).ok_or(CompactError::NoFlow)
    }

    fn number(&mut self) -> Result<u64, CompactError> {
        let mut number = 0_u64;
        for shift in (0..u64::BITS).step_by(7) {
            let [byte] = self.array()?;
            let part = u64::from(byte & 0x7f);
            let shifted = part << shift;
            if shifted >> shift != part {
                return Err(CompactError::TooLarge);
            }
            number |= shifted;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(CompactError::TooLarge)
    }

    fn array<const LENGTH: usize>(&mut self) -> Result<[u8; LENGTH], CompactError> {
        let (array, rest) = self.0.split_first_chunk().ok_or(CompactError::Truncated)?;
        self.0 = rest;
        Ok(*array)
    }
}
