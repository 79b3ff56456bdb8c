//! A cursor over the DER (X.690) elements of keys and certificates, on top of `asn1-rs`.
//!
//! Replicated status depends on which inputs it accepts, so that must not change within a cluster level.

use asn1_rs::{FromBer, Header, ParseResult};

/// One byte of tag and up to four of length, which allows 16 MiB: more than any object holds.
const MAX_HEADER_BYTES: usize = 5;

/// A bounds-checked sequential reader of DER elements.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reader<'a> {
    rest: &'a [u8],
}

/// An element of any tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Element<'a> {
    pub(super) tag: u8,
    pub(super) contents: &'a [u8],
}

pub(super) const INTEGER: u8 = 0x02;
pub(super) const BIT_STRING: u8 = 0x03;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const OBJECT_IDENTIFIER: u8 = 0x06;
const SEQUENCE: u8 = 0x30;

impl<'a> Reader<'a> {
    pub(super) fn new(input: &'a [u8]) -> Reader<'a> {
        Reader { rest: input }
    }

    /// The next element; `None` at the end or on invalid DER.
    pub(super) fn element(&mut self) -> Option<Element<'a>> {
        // BER, because a length need not be in its shortest form.
        let parsed: ParseResult<'a, Header<'a>> = Header::from_ber(self.rest);
        let (body, header) = parsed.ok()?;
        // Tags of several bytes do not occur in keys.
        let &[tag] = header.raw_tag()? else {
            return None;
        };
        if self.rest.len() - body.len() > MAX_HEADER_BYTES {
            return None;
        }
        let (rest, contents) = header.parse_der_content(body).ok()?;
        self.rest = rest;
        Some(Element { tag, contents })
    }

    /// The contents of the next element, which must have this tag.
    pub(super) fn expect(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.element()
            .filter(|element| element.tag == tag)
            .map(|element| element.contents)
    }

    /// A reader of the next element, which must be a sequence.
    pub(super) fn sequence(&mut self) -> Option<Reader<'a>> {
        self.expect(SEQUENCE).map(Reader::new)
    }

    /// The bytes of the next element, which must be a bit string of whole bytes.
    pub(super) fn bits(&mut self) -> Option<&'a [u8]> {
        whole_bytes(self.expect(BIT_STRING)?)
    }
}

/// The bytes in the contents of a bit string; `None` if it does not end with a whole byte.
pub(super) fn whole_bytes(contents: &[u8]) -> Option<&[u8]> {
    contents
        .split_first()
        .filter(|(unused, _)| **unused == 0)
        .map(|(_, bytes)| bytes)
}

/// Whether the input is one sequence and nothing else.
pub(super) fn is_one_sequence(input: &[u8]) -> bool {
    let mut reader = Reader::new(input);
    reader.sequence().is_some() && reader.rest.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_lengths_up_to_three_bytes() {
        assert!(is_one_sequence(&[0x30, 1, 7]));
        assert!(is_one_sequence(&[0x30, 0x81, 1, 7]));
        assert!(is_one_sequence(&[0x30, 0x83, 0, 0, 1, 7]));
        assert!(!is_one_sequence(&[0x30, 0x84, 0, 0, 0, 1, 7]));
        assert!(!is_one_sequence(&[0x30, 0x80, 0, 0]));
        assert!(!is_one_sequence(&[0x30, 2, 7]));
        assert!(!is_one_sequence(&[0x30, 1, 7, 7]));
        assert_eq!(Reader::new(&[0x1f, 0x21, 0]).element(), None);
    }
}
