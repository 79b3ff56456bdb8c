//! Decrypts a client's Initial packets, and reassembles the ClientHello from their CRYPTO frames.
//!
//! The keys derive from the destination connection ID (RFC 9001, 5.2), so no secret of the endpoint is needed.

use rustls::Side;
use rustls::crypto::aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256;
use rustls::quic::{DirectionalKeys, Keys, Version};

use super::header::{Header, LongHeader, PacketType, VERSION_2};
use crate::core::client_hello::Hello;

/// The longest ClientHello, with its four bytes of header. Hybrid key shares need about 2 KiB.
const MAX_HELLO_BYTES: usize = 16 << 10;
const MAX_PACKET_NUMBER_BYTES: usize = 4;
const CLIENT_HELLO: u8 = 1;

const PADDING: u64 = 0;
const PING: u64 = 1;
const ACK: u64 = 2;
const ACK_ECN: u64 = 3;
const CRYPTO: u64 = 6;

/// Why Initial packets yield no ClientHello.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InitialError {
    /// It is damaged, or belongs to a handshake that the server has already answered.
    #[error("the packet cannot be decrypted")]
    Undecryptable,
    /// Invalid frames, fragments that contradict each other, or a message that is too long or no ClientHello.
    #[error("the packets hold no valid ClientHello")]
    BadHello,
}

/// The offsets and data of the CRYPTO frames in the Initial packets that a datagram starts with.
///
/// # Errors
/// The first packet cannot be decrypted, or a packet has invalid frames.
pub(crate) fn crypto_frames(mut datagram: &[u8]) -> Result<Vec<(usize, Vec<u8>)>, InitialError> {
    let first = initial_header(datagram).ok_or(InitialError::Undecryptable)?;
    let keys = keys(&first).ok_or(InitialError::Undecryptable)?.remote;
    let (mut frames, mut is_first) = (Vec::new(), true);
    // Packets of other types, or padding, may follow.
    while let Some((payload, rest)) = decrypt(datagram, &keys) {
        frames.extend(payload_frames(&payload)?);
        (datagram, is_first) = (rest, false);
    }
    if is_first {
        Err(InitialError::Undecryptable)
    } else {
        Ok(frames)
    }
}

/// The offsets and data of the CRYPTO frames in a decrypted Initial packet.
///
/// # Errors
/// A frame is invalid.
pub fn payload_frames(payload: &[u8]) -> Result<Vec<(usize, Vec<u8>)>, InitialError> {
    let mut frames = Vec::new();
    read_frames(Reader(payload), &mut frames).ok_or(InitialError::BadHello)?;
    Ok(frames)
}

/// The first bytes of a client's CRYPTO stream, which may arrive in any order and more than once.
#[derive(Debug, Default)]
pub struct CryptoStream {
    bytes: Vec<Option<u8>>,
    /// The length of the prefix without gaps.
    contiguous: usize,
}

impl CryptoStream {
    /// Adds the data of a frame.
    ///
    /// # Errors
    /// It lies beyond the limit, or differs from an earlier copy, so that the endpoint might read another name.
    pub fn insert(&mut self, offset: usize, data: &[u8]) -> Result<(), InitialError> {
        let end = offset.saturating_add(data.len());
        if end > MAX_HELLO_BYTES {
            return Err(InitialError::BadHello);
        }
        if end > self.bytes.len() {
            self.bytes.resize(end, None);
        }
        for (known, byte) in self.bytes[offset..end].iter_mut().zip(data) {
            if *known.get_or_insert(*byte) != *byte {
                return Err(InitialError::BadHello);
            }
        }
        self.contiguous += self.bytes[self.contiguous..]
            .iter()
            .take_while(|byte| byte.is_some())
            .count();
        Ok(())
    }

    /// The ClientHello; `None` while it is incomplete.
    ///
    /// # Errors
    /// The stream starts with something else, or the message is too long.
    pub fn hello(&self) -> Result<Option<Hello>, InitialError> {
        let Some(([Some(kind), Some(high), Some(middle), Some(low)], body)) =
            self.bytes[..self.contiguous].split_first_chunk::<4>()
        else {
            return Ok(None);
        };
        let length = usize::from(*high) << 16 | usize::from(*middle) << 8 | usize::from(*low);
        if *kind != CLIENT_HELLO || length + 4 > MAX_HELLO_BYTES {
            return Err(InitialError::BadHello);
        }
        let Some(body) = body.get(..length) else {
            return Ok(None);
        };
        let body: Vec<u8> = body.iter().flatten().copied().collect();
        Hello::parse_body(&body).map(Some).ok_or(InitialError::BadHello)
    }

    /// The heap memory in use.
    pub(super) fn heap_bytes(&self) -> usize {
        self.bytes.capacity() * size_of::<Option<u8>>()
    }
}

fn initial_header(packet: &[u8]) -> Option<LongHeader<'_>> {
    match Header::parse(packet)? {
        Header::Long(long) if long.packet_type() == PacketType::Initial => Some(long),
        Header::Long(_) | Header::Short(_) => None,
    }
}

/// The server's Initial keys.
fn keys(header: &LongHeader<'_>) -> Option<Keys> {
    let version = if header.version == VERSION_2 {
        Version::V2
    } else {
        Version::V1
    };
    let suite = TLS13_AES_128_GCM_SHA256.tls13()?.quic_suite()?;
    Some(suite.keys(header.destination, Side::Server, version))
}

/// The payload of the Initial packet at the start of `datagram`, and the bytes after that packet.
fn decrypt<'a>(datagram: &'a [u8], keys: &DirectionalKeys) -> Option<(Vec<u8>, &'a [u8])> {
    let mut reader = Reader(initial_header(datagram)?.rest);
    let (_token, protected) = (reader.vector()?, reader.vector()?);
    let number_offset = datagram.len() - reader.0.len() - protected.len();
    let sample = protected.get(MAX_PACKET_NUMBER_BYTES..MAX_PACKET_NUMBER_BYTES + keys.header.sample_len())?;
    let mut packet = datagram[..number_offset + protected.len()].to_vec();
    let (header, rest) = packet.split_at_mut(number_offset);
    let (first, number) = (header.first_mut()?, &mut rest[..MAX_PACKET_NUMBER_BYTES]);
    keys.header.decrypt_in_place(sample, first, number).ok()?;
    let number_length = usize::from(*first & 3) + 1;
    let (header, payload) = packet.split_at_mut(number_offset + number_length);
    // Before the first acknowledgment, a packet number is not truncated (RFC 9000, 17.1).
    let number = (header[number_offset..].iter()).fold(0, |sum, byte| sum << 8 | u64::from(*byte));
    let payload = keys.packet.decrypt_in_place(number, header, payload).ok()?;
    Some((payload.to_vec(), reader.0))
}

/// `None` for a truncated frame, or one that cannot precede the server's reply.
fn read_frames(mut payload: Reader<'_>, frames: &mut Vec<(usize, Vec<u8>)>) -> Option<()> {
    while !payload.0.is_empty() {
        match payload.varint()? {
            PADDING | PING => {}
            kind @ (ACK | ACK_ECN) => {
                let (_largest, _delay, ranges) = (payload.varint()?, payload.varint()?, payload.varint()?);
                let ecn_counts = if kind == ACK_ECN { 3 } else { 0 };
                for _ in 0..1 + 2 * ranges + ecn_counts {
                    payload.varint()?;
                }
            }
            CRYPTO => frames.push((usize::try_from(payload.varint()?).ok()?, payload.vector()?.to_vec())),
            _ => return None,
        }
    }
    Some(())
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    /// A variable-length integer (RFC 9000, 16).
    fn varint(&mut self) -> Option<u64> {
        let first = *self.take(1)?.first()?;
        let rest = self.take((1 << (first >> 6)) - 1)?;
        Some((rest.iter()).fold(u64::from(first & 0x3f), |sum, byte| sum << 8 | u64::from(*byte)))
    }

    /// Bytes that follow their length.
    fn vector(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.varint()?).ok()?;
        self.take(length)
    }
}
