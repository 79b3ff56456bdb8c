//! The message format of RFC 5424, section 6.

use guideway_resources::meta::{Timestamp, UnixMillis};

/// The header fields that all messages of one log share.
#[derive(Debug)]
pub(super) struct Header {
    priority: u8,
    /// HOSTNAME, APP-NAME, PROCID and MSGID.
    origin: String,
}

impl Header {
    pub(super) fn new(priority: u8, node: &str, process: u32, log: &str) -> Header {
        Header {
            priority,
            origin: format!("{node} guideway {process} {log}"),
        }
    }

    /// The whole header for a time.
    pub(super) fn at(&self, time: UnixMillis) -> String {
        let seconds = Timestamp::from(time).to_string();
        let (seconds, millis) = (seconds.trim_end_matches('Z'), time.0 % 1000);
        format!("<{}>1 {seconds}.{millis:03}Z {}", self.priority, self.origin)
    }
}

/// A message with a `sequenceId` (7.3.1), by which a collector can find gaps. The line has no byte order mark, because
/// collectors would pass that on to their JSON parsers.
pub(super) fn format(header: &str, sequence: u32, line: &[u8]) -> Vec<u8> {
    let start = format!("{header} [meta sequenceId=\"{sequence}\"] ");
    [start.as_bytes(), line].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_has_every_field() {
        let header = Header::new(134, "box-1", 77, "access").at(UnixMillis(1_772_366_400_007));
        assert_eq!(
            String::from_utf8_lossy(&format(&header, 3, b"{}")),
            "<134>1 2026-03-01T12:00:00.007Z box-1 guideway 77 access [meta sequenceId=\"3\"] {}"
        );
    }
}
