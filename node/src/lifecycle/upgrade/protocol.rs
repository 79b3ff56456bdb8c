//! The messages between the two processes of an upgrade.

use std::path::PathBuf;

use guideway_plan::Incarnation;
use serde::{Deserialize, Serialize};

/// The versions of these messages, of the data plane's parts and of the floating addresses' section.
pub(super) const FORMATS: [u32; 3] = [
    1,
    guideway_dataplane::plane::upgrade::FORMAT,
    guideway_vip::HANDOVER_FORMAT,
];

/// `Hello` and `Failed` never change, so that any two binaries can say why they do not fit.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Message {
    Hello {
        formats: Vec<u32>,
    },
    Failed {
        reason: String,
    },
    /// With the section's payload and file descriptors.
    Section {
        name: String,
    },
    Offer(Offer),
    Checked {
        version: String,
    },
    StoreClosed {
        applied: u64,
        is_caught_up: bool,
    },
    Prepared,
    /// With a part of the data plane's export.
    Part,
    Copied,
    Frozen,
    Ready,
    Commit,
    Serving,
}

/// The values that the new process inherits before it opens the store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Offer {
    /// A new one would count as the loss of the node.
    pub(super) incarnation: Incarnation,
    pub(super) cluster_level: u32,
    pub(super) clock_origin: u64,
    pub(super) data_dir: PathBuf,
}
