//! Finds the server name in a ClientHello without judging the rest (RFC 8446, 4.1.2 and 5.1).

use std::borrow::Cow;
use std::sync::Arc;

use super::{HELLO_BYTES, Hello, Version, hostname, is_of_tls13, join};

const HANDSHAKE_RECORD: u8 = 22;
const CLIENT_HELLO: u8 = 1;
const RANDOM_BYTES: usize = 32;
const SERVER_NAME: [u8; 2] = [0, 0];
const ALPN: [u8; 2] = [0, 16];
/// The longest DNS name with a port.
const NAME_BYTES: usize = 260;

impl Hello {
    /// Reads the records of a whole ClientHello; `None` if they are not that. Extensions are read as far as they are
    /// well-formed.
    pub fn parse_leniently(records: &[u8]) -> Option<Hello> {
        let message = first_message(records.get(..HELLO_BYTES).unwrap_or(records))?;
        Hello::parse_body(&message)
    }

    /// Reads a ClientHello without its record and handshake headers.
    pub(in crate::core) fn parse_body(message: &[u8]) -> Option<Hello> {
        let mut body = Reader(message);
        let legacy_version = body.take(2)?;
        body.take(RANDOM_BYTES)?;
        let (_session, suites, _compression) = (body.vector(1)?, body.vector(2)?, body.vector(1)?);
        let mut suites = suites.0.as_chunks().0.iter();
        let version = match legacy_version {
            _ if suites.any(|suite| is_of_tls13(u16::from_be_bytes(*suite).into())) => Version::Tls13,
            [3, 0 | 1] => Version::Tls10,
            [3, 2] => Version::Tls11,
            [3, _] => Version::Tls12,
            _ => return None,
        };
        let (mut name, mut protocols) = (None, None);
        let mut extensions = body.vector(2).unwrap_or(Reader(&[]));
        while let Some((kind, mut data)) = extensions.take(2).zip(extensions.vector(2)) {
            if kind == SERVER_NAME && name.is_none() {
                name = server_name(&mut data);
            } else if kind == ALPN {
                protocols =
                    (data.vector(2)).map(|mut list| join(std::iter::from_fn(|| Some(list.vector(1)?.0))).into());
            }
        }
        Some(Hello {
            name,
            protocols,
            version,
        })
    }
}

/// The body of the ClientHello, which may span records.
fn first_message(records: &[u8]) -> Option<Cow<'_, [u8]>> {
    let (mut records, mut joined) = (Reader(records), Vec::new());
    loop {
        let [HANDSHAKE_RECORD, 3, _] = records.take(3)? else {
            return None;
        };
        let fragment = records.vector(2)?.0;
        if joined.is_empty()
            && let Some(body) = body_of(fragment)?
        {
            return Some(Cow::Borrowed(body));
        }
        joined.extend_from_slice(fragment);
        if let Some(body) = body_of(&joined)? {
            return Some(Cow::Owned(body.to_vec()));
        }
    }
}

/// `None` if the message is no ClientHello, and `Some(None)` if it is incomplete.
fn body_of(message: &[u8]) -> Option<Option<&[u8]>> {
    let mut message = Reader(message);
    (message.take(1)? == [CLIENT_HELLO]).then(|| message.vector(3).map(|body| body.0))
}

/// The first name, less a port that some MQTT clients append. Only printable ASCII is a name, because it goes into
/// logs.
fn server_name(extension: &mut Reader<'_>) -> Option<Arc<str>> {
    let mut list = extension.vector(2)?;
    let (_name_type, name) = (list.take(1)?, list.vector(2)?.0);
    if name.is_empty() || name.len() > NAME_BYTES || !name.iter().all(u8::is_ascii_graphic) {
        return None;
    }
    let name = std::str::from_utf8(name).ok()?;
    let without_port = name.split_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    Some(hostname(without_port.map_or(name, |(host, _)| host)))
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    /// Bytes that follow their length, which has `width` bytes.
    fn vector(&mut self, width: usize) -> Option<Reader<'a>> {
        let length = self
            .take(width)?
            .iter()
            .fold(0, |sum, byte| sum << 8 | usize::from(*byte));
        self.take(length).map(Reader)
    }
}
