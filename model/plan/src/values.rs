//! The value types that plans and reports share with the stored objects. A data plane gets no object through this crate.

pub use guideway_resources::certificate::{ClientIdentity, ServerCertificate};
pub use guideway_resources::meta::{Uid, UnixMillis};
pub use guideway_resources::resource::{AddressRange, AmplificationGuard, Announce, BanGateway, Failback};
pub use guideway_resources::settings::{ForwardingMode, PortRange};
