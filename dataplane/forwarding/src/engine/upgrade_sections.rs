//! The encoding of the sections `forwarding` and `forwarding-keys` of an in-place upgrade. Pure.
//!
//! The processes of two releases exchange them in both directions, so these bytes cannot change.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::AutoKey;
use crate::stream::Status;

/// The first byte of a section, and the version of its types and of the flow table that comes with it.
const VERSION: u8 = 1;

/// The first byte of a section that [`with_extensions`] has prefixed.
const EXTENDED_VERSION: u8 = 2;

/// The fields `auto_nat` and `local_endpoints`, which the encoding of a [`Status`] skips.
type Extension = (BTreeSet<AutoKey>, BTreeMap<SocketAddr, bool>);

pub(super) fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(message, vec![VERSION]).unwrap_or_default()
}

pub(super) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    let (message, rest) = postcard::take_from_bytes(bytes.strip_prefix(&[VERSION])?).ok()?;
    rest.is_empty().then_some(message)
}

/// Prefixes a section with the [`Extension`] of each of its statuses, unless all are empty.
pub(super) fn with_extensions<'a>(section: Vec<u8>, statuses: impl IntoIterator<Item = &'a Status>) -> Vec<u8> {
    let extensions = Vec::from_iter((statuses.into_iter()).map(|status| (&status.auto_nat, &status.local_endpoints)));
    if extensions
        .iter()
        .all(|(auto_nat, endpoints)| auto_nat.is_empty() && endpoints.is_empty())
    {
        return section;
    }
    let prefix = postcard::to_extend(&extensions, vec![EXTENDED_VERSION]).unwrap_or_default();
    [prefix, section].concat()
}

/// The inverse of [`with_extensions`].
pub(super) fn split_extensions(bytes: &[u8]) -> Option<(Vec<Extension>, &[u8])> {
    match bytes.strip_prefix(&[EXTENDED_VERSION]) {
        Some(extended) => postcard::take_from_bytes(extended).ok(),
        None => Some((Vec::new(), bytes)),
    }
}
