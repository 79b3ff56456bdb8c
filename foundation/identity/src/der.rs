//! DER (X.690) for subjects that repeat an attribute, which rcgen cannot write.

use yasna::models::ObjectIdentifier;

/// `CN` and `O` of RFC 5280, appendix A.1.
pub(crate) const COMMON_NAME: &[u64] = &[2, 5, 4, 3];
pub(crate) const ORGANIZATION: &[u64] = &[2, 5, 4, 10];

/// A distinguished name: one relative name for each attribute and value, in order.
pub(crate) fn name<'a>(attributes: impl IntoIterator<Item = (&'static [u64], &'a str)>) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|names| {
            for (kind, value) in attributes {
                names.next().write_set(|relative| {
                    relative.next().write_sequence(|pair| {
                        pair.next().write_oid(&ObjectIdentifier::from_slice(kind));
                        pair.next().write_utf8_string(value);
                    });
                });
            }
        });
    })
}

/// A SEQUENCE of encoded elements.
pub(crate) fn sequence(elements: &[Vec<u8>]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|fields| {
            for element in elements {
                fields.next().write_der(element);
            }
        });
    })
}

/// A BIT STRING of whole bytes.
pub(crate) fn bit_string(bytes: &[u8]) -> Vec<u8> {
    yasna::construct_der(|writer| writer.write_bitvec_bytes(bytes, bytes.len() * 8))
}

/// The encoded elements of a SEQUENCE; `None` if the input is anything else.
pub(crate) fn elements(sequence: &[u8]) -> Option<Vec<Vec<u8>>> {
    yasna::parse_der(sequence, |reader| {
        reader.collect_sequence_of(|element| element.read_der())
    })
    .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_repeats_attributes_in_order() {
        let relative = |value: u8| vec![0x31, 10, 0x30, 8, 6, 3, 0x55, 4, 10, 0x0c, 1, value];
        let encoded = name([(ORGANIZATION, "b"), (ORGANIZATION, "a")]);
        assert_eq!(elements(&encoded), Some(vec![relative(b'b'), relative(b'a')]));
    }

    #[test]
    fn a_sequence_is_read_back_unless_truncated() {
        let parts = vec![bit_string(&[7; 300]), bit_string(&[0xff])];
        assert_eq!(parts[1], [3, 2, 0, 0xff]);
        let encoded = sequence(&parts);
        assert_eq!(elements(&encoded), Some(parts));
        assert_eq!(elements(&encoded[..encoded.len() - 1]), None);
    }
}
