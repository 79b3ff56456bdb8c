//! Extracts a client's identity from its certificate.

use serde::{Deserialize, Serialize};

use super::der::{INTEGER, OBJECT_IDENTIFIER, OCTET_STRING, Reader};

/// Subjects and SANs are truncated to this many characters.
const MAX_LENGTH: usize = 512;
/// Maximum number of SANs kept.
const MAX_SANS: usize = 16;

const VERSION: u8 = 0xa0;
const SET: u8 = 0x31;
const EXTENSIONS: u8 = 0xa3;
const BOOLEAN: u8 = 0x01;
const UTF8_STRING: u8 = 0x0c;
const PRINTABLE_STRING: u8 = 0x13;
const TELETEX_STRING: u8 = 0x14;
const IA5_STRING: u8 = 0x16;
/// 2.5.29.17
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];
/// 2.5.4.3
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];

/// Attribute types that have a short name (RFC 4514, section 3).
const SHORT_NAMES: [(&[u8], &str); 9] = [
    (COMMON_NAME, "CN"),
    (&[0x55, 0x04, 0x07], "L"),
    (&[0x55, 0x04, 0x08], "ST"),
    (&[0x55, 0x04, 0x0a], "O"),
    (&[0x55, 0x04, 0x0b], "OU"),
    (&[0x55, 0x04, 0x06], "C"),
    (&[0x55, 0x04, 0x09], "STREET"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 0x01, 0x19], "DC"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 0x01, 0x01], "UID"),
];

/// The subject and SANs of a client certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientIdentity {
    /// The subject DN (RFC 4514), most specific RDN first. May be empty.
    pub subject: String,
    /// The most specific common name in it.
    pub common_name: Option<String>,
    /// Alternative names, each with its type before it as OpenSSL writes them: `DNS:a.test`, `URI:spiffe://...`, `email:...`.
    pub alternative_names: Vec<String>,
}

impl ClientIdentity {
    /// Parses a DER certificate; `None` if it is malformed.
    pub fn read(certificate: &[u8]) -> Option<ClientIdentity> {
        let mut tbs = Reader::new(certificate).sequence()?.sequence()?;
        let first = tbs.element()?;
        if first.tag == VERSION {
            tbs.expect(INTEGER)?;
        }
        let (_algorithm, _issuer, _validity) = (tbs.sequence()?, tbs.sequence()?, tbs.sequence()?);
        let mut identity = ClientIdentity::default();
        identity.read_subject(tbs.sequence()?)?;
        let _key = tbs.sequence()?;
        while let Some(element) = tbs.element() {
            if element.tag == EXTENSIONS {
                identity.read_extensions(Reader::new(element.contents).sequence()?);
            }
        }
        Some(identity)
    }

    fn read_subject(&mut self, mut subject: Reader<'_>) -> Option<()> {
        let mut parts = Vec::new();
        while let Some(element) = subject.element() {
            if element.tag != SET {
                return None;
            }
            let mut attributes = Reader::new(element.contents);
            let mut texts = Vec::new();
            while let Some(mut attribute) = attributes.sequence() {
                let kind = attribute.expect(OBJECT_IDENTIFIER)?;
                let value = attribute.element()?;
                let text = match value.tag {
                    UTF8_STRING | PRINTABLE_STRING | IA5_STRING | TELETEX_STRING => {
                        String::from_utf8_lossy(value.contents).into_owned()
                    }
                    _ => format!("#{}", hex::encode(value.contents)),
                };
                let known = SHORT_NAMES.iter().find(|(known, _)| *known == kind);
                let name = known.map_or_else(|| dotted(kind), |(_, name)| (*name).to_owned());
                texts.push(format!("{name}={}", escaped(&text)));
                if kind == COMMON_NAME {
                    self.common_name = Some(cut(text));
                }
            }
            parts.push(texts.join("+"));
        }
        parts.reverse();
        self.subject = cut(parts.join(","));
        Some(())
    }

    fn read_extensions(&mut self, mut extensions: Reader<'_>) {
        while let Some(mut extension) = extensions.sequence() {
            if extension.expect(OBJECT_IDENTIFIER) != Some(SUBJECT_ALT_NAME) {
                continue;
            }
            let mut value = extension.element();
            if value.is_some_and(|element| element.tag == BOOLEAN) {
                value = extension.element();
            }
            let octets = value.filter(|element| element.tag == OCTET_STRING);
            let names = octets.and_then(|octets| Reader::new(octets.contents).sequence());
            if let Some(names) = names {
                self.read_names(names);
            }
        }
    }

    /// GeneralNames (RFC 5280, section 4.2.1.6); kinds that are not text are left out.
    fn read_names(&mut self, mut names: Reader<'_>) {
        while let Some(name) = names.element() {
            let kind = match name.tag {
                0x81 => "email",
                0x82 => "DNS",
                0x86 => "URI",
                _ => continue,
            };
            if self.alternative_names.len() < MAX_SANS {
                let text = String::from_utf8_lossy(name.contents);
                self.alternative_names.push(cut(format!("{kind}:{text}")));
            }
        }
    }
}

/// Escapes special characters (RFC 4514, section 2.4). The result has no control characters.
fn escaped(text: &str) -> String {
    let last = text.chars().count().saturating_sub(1);
    let mut escaped = String::with_capacity(text.len());
    for (index, character) in text.chars().enumerate() {
        let special = matches!(character, '"' | '+' | ',' | ';' | '<' | '>' | '\\')
            || (index == 0 && matches!(character, '#' | ' '))
            || (index == last && character == ' ');
        if special {
            escaped.push('\\');
        }
        if character.is_control() {
            let mut bytes = [0; 4];
            for byte in character.encode_utf8(&mut bytes).bytes() {
                escaped.push_str(&format!("\\{byte:02X}"));
            }
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Formats an OID in dotted-decimal notation.
fn dotted(identifier: &[u8]) -> String {
    let mut numbers: Vec<u64> = Vec::new();
    let mut number = 0u64;
    for byte in identifier {
        number = number << 7 | u64::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            match numbers.is_empty() {
                true => {
                    let first = (number / 40).min(2);
                    numbers.extend([first, number - 40 * first]);
                }
                false => numbers.push(number),
            }
            number = 0;
        }
    }
    let values: Vec<String> = numbers.iter().map(u64::to_string).collect();
    values.join(".")
}

fn cut(mut text: String) -> String {
    if let Some((index, _)) = text.char_indices().nth(MAX_LENGTH) {
        text.truncate(index);
    }
    text
}
