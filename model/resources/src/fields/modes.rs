//! The forwarding modes in which a setting works, and the settings of a policy that rule out the kernel.

use serde::Serialize;

use super::{Row, find, settings};
use crate::resource::{BackendTrafficPolicySpec, ClientTrafficPolicySpec};
use crate::settings::KernelRefusals;

#[derive(Clone, Copy)]
pub(super) enum Modes {
    /// The proxy and the BPF program both implement it.
    All,
    /// A route with this transport needs the proxy.
    Proxy(Transport),
    /// A route with this transport needs a mode in which replies pass a node.
    NeedsReplies(Transport),
    /// It depends on other settings or objects, as the text says. `dataplane/forwarding/src/support.rs` decides.
    Depends(&'static str),
}

#[derive(Clone, Copy)]
pub(super) enum Transport {
    Tcp,
    Udp,
}

impl Modes {
    pub(super) fn text(self) -> &'static str {
        match self {
            Modes::All => "all",
            Modes::Proxy(Transport::Tcp) => "over TCP, the proxy only",
            Modes::Proxy(Transport::Udp) => "over UDP, the proxy only",
            Modes::NeedsReplies(Transport::Tcp) => "over TCP, not DirectReturn",
            Modes::NeedsReplies(Transport::Udp) => "over UDP, not DirectReturn",
            Modes::Depends(text) => text,
        }
    }
}

/// The settings of a BackendTrafficPolicy that the kernel does not implement.
pub fn backend_refusals(spec: &BackendTrafficPolicySpec) -> KernelRefusals {
    refusals(settings::BACKEND_TRAFFIC_POLICY, spec)
}

/// The settings of a ClientTrafficPolicy that the kernel does not implement.
pub fn client_refusals(spec: &ClientTrafficPolicySpec) -> KernelRefusals {
    // The ACL works in every mode, and may have 100 000 CIDRs.
    let without_acl = ClientTrafficPolicySpec {
        authorization: None,
        ..spec.clone()
    };
    refusals(settings::CLIENT_TRAFFIC_POLICY, &without_acl)
}

fn refusals(rows: &[Row], spec: &impl Serialize) -> KernelRefusals {
    let json = serde_json::to_value(spec).unwrap_or_default();
    let mut refusals = KernelRefusals::default();
    for row in rows {
        let slot = match row.setting {
            Some((Modes::Proxy(Transport::Tcp), _)) => &mut refusals.tcp,
            Some((Modes::Proxy(Transport::Udp), _)) => &mut refusals.udp,
            Some((Modes::NeedsReplies(Transport::Tcp), _)) => &mut refusals.direct_return_tcp,
            Some((Modes::NeedsReplies(Transport::Udp), _)) => &mut refusals.direct_return_udp,
            Some((Modes::All | Modes::Depends(_), _)) | None => continue,
        };
        if slot.is_none() && !find(&json, row.names).is_empty() {
            *slot = Some(row.names);
        }
    }
    refusals
}
