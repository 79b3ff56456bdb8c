//! The address that a client is counted under for limits.

use std::net::IpAddr;

/// The key for per-address limits. IPv6 addresses are truncated to /64, which one client usually controls.
pub(crate) fn limit_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => {
            let [a, b, c, d, ..] = v6.segments();
            IpAddr::from([a, b, c, d, 0, 0, 0, 0])
        }
        v4 @ IpAddr::V4(_) => v4,
    }
}
