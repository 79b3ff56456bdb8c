//! The fields and annotations of a Service of type LoadBalancer.

use std::time::Duration;

use super::defaults::AFFINITY_TIMEOUT_SECONDS;
use crate::network::Network;
use crate::resource::{Service, SessionAffinity};
use crate::settings::{AffinityKind, SourceFilter};

/// Kubernetes reads this annotation when `spec.loadBalancerSourceRanges` is empty.
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

/// The prefixes of MetalLB's annotations: the current one, then the deprecated one.
const METALLB_PREFIXES: [&str; 2] = ["metallb.io", "metallb.universe.tf"];

impl Service {
    /// The `loadBalancerClass` of Services that Guideway serves.
    pub const LOAD_BALANCER_CLASS: &'static str = "guideway.dev/load-balancer";

    /// The annotation that names the IPAddressPool to take addresses from.
    pub const ADDRESS_POOL: &'static str = "guideway.dev/address-pool";

    /// The value of a MetalLB annotation such as `address-pool`, unless it is blank.
    pub fn metallb_annotation(&self, name: &str) -> Option<&str> {
        let annotations = &self.metadata.annotations;
        let values = METALLB_PREFIXES
            .iter()
            .filter_map(|prefix| annotations.get(&format!("{prefix}/{name}")));
        values.map(|value| value.trim()).find(|value| !value.is_empty())
    }

    /// The CIDRs whose clients may connect; empty for all.
    ///
    /// # Errors
    /// An entry is not a CIDR.
    pub fn source_ranges(&self) -> Result<Vec<Network>, String> {
        let annotated = self.metadata.annotations.get(SOURCE_RANGES).map(|text| text.trim());
        let ranges: Vec<&str> = match (&self.spec.load_balancer_source_ranges[..], annotated) {
            ([], None | Some("")) => Vec::new(),
            ([], Some(text)) => text.split(',').collect(),
            (ranges, _) => ranges.iter().map(String::as_str).collect(),
        };
        let parse = |text: &str| {
            let message =
                |_| format!("the source range {text:?} is not a CIDR, so every client is refused; correct it");
            text.trim().parse().map_err(message)
        };
        ranges.into_iter().map(parse).collect()
    }

    /// The source ranges as an ACL; `None` if every client may connect. Invalid ranges admit nobody.
    pub fn source_filter(&self) -> Option<SourceFilter> {
        let ranges = match self.source_ranges() {
            Ok(ranges) if ranges.is_empty() => return None,
            ranges => ranges.unwrap_or_default(),
        };
        Some(SourceFilter::new(false, ranges.into_iter().map(|range| (range, true))))
    }

    /// The affinity for `sessionAffinity: ClientIP`. Kubernetes uses the client's full address.
    pub fn affinity(&self) -> Option<AffinityKind> {
        let config = self.spec.session_affinity_config.as_ref();
        let seconds = config.and_then(|config| config.client_ip.as_ref()?.timeout_seconds);
        (self.spec.session_affinity == SessionAffinity::ClientIP).then(|| AffinityKind::ClientIp {
            v4_prefix: 32,
            v6_prefix: 128,
            timeout: Duration::from_secs(seconds.unwrap_or(AFFINITY_TIMEOUT_SECONDS).into()),
        })
    }
}
