//! Counts a listener's inbound PROXY headers by kind.

use std::cell::Cell;

use metrics::Label;

use crate::metrics as list;

/// The kind of an inbound PROXY header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderKind {
    /// A header of version 1 that names the client.
    V1,
    /// A header of version 2 that names the client.
    V2,
    /// A header without a client address.
    Local,
    /// No header, where it is optional.
    None,
}

impl HeaderKind {
    const ALL: [HeaderKind; 4] = [HeaderKind::V1, HeaderKind::V2, HeaderKind::Local, HeaderKind::None];

    const fn as_str(self) -> &'static str {
        match self {
            HeaderKind::V1 => "v1",
            HeaderKind::V2 => "v2",
            HeaderKind::Local => "local",
            HeaderKind::None => "none",
        }
    }
}

/// Headers since the last flush.
#[derive(Debug, Default)]
pub(crate) struct Headers([Cell<u64>; HeaderKind::ALL.len()]);

impl Headers {
    pub(crate) fn count(&self, kind: HeaderKind) {
        let cell = &self.0[kind as usize];
        cell.set(cell.get() + 1);
    }

    /// Flushes to the recorder. Few listeners use the PROXY protocol, so handles are not cached.
    pub(crate) fn flush(&self, labels: impl Fn() -> Vec<Label>) {
        for (kind, cell) in HeaderKind::ALL.into_iter().zip(&self.0) {
            let count = cell.take();
            if count != 0 {
                let mut labels = labels();
                labels.push(Label::from_static_parts("kind", kind.as_str()));
                metrics::counter!(list::PROXY_HEADERS.name, labels).increment(count);
            }
        }
    }
}
