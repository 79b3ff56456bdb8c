//! core/v1 Endpoints: the older way to list the endpoints of the Service with the same name.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rules::{Rules, check_endpoint_address, repeated};
use super::{EndpointConditions, EndpointPort, EndpointSlice, ObjectReference, SliceEndpoint};
use crate::meta::ObjectMeta;
use crate::validation::FieldErrors;

/// core/v1 Endpoints. Its endpoints are added to those of the Service's EndpointSlices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Endpoints {
    /// Standard object metadata. The name is that of the Service.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Groups of addresses that have the same ports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub subsets: Vec<EndpointSubset>,
}

/// Addresses that have the same ports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct EndpointSubset {
    /// Addresses that take new sessions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1000))]
    pub addresses: Vec<EndpointAddress>,
    /// Addresses that are not ready and take no new sessions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1000))]
    pub not_ready_addresses: Vec<EndpointAddress>,
    /// Ports of each address.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub ports: Vec<EndpointPort>,
}

/// One address of an Endpoints object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EndpointAddress {
    /// IPv4 or IPv6 address.
    #[schemars(with = "String", ip)]
    pub ip: IpAddr,
    /// Hostname of the endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub hostname: Option<String>,
    /// Name of the host that runs the endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub node_name: Option<String>,
    /// The object that the endpoint represents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_ref: Option<ObjectReference>,
}

impl Endpoints {
    /// Every address, ready or not, in canonical form.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.subsets.iter().flat_map(EndpointSubset::all)
    }

    /// Whether some subset has this address and port.
    pub fn has(&self, ip: IpAddr, port: u16) -> bool {
        let mut subsets = self.subsets.iter();
        subsets.any(|subset| subset.ports.iter().any(|own| own.port == Some(port)) && subset.all().any(|own| own == ip))
    }

    /// Each subset as an EndpointSlice. `addressType` is left at its default, since a subset may mix families.
    pub fn slices(&self) -> impl Iterator<Item = EndpointSlice> {
        self.subsets.iter().map(|subset| {
            let ready = subset.addresses.iter().map(|address| (address, true));
            let all = ready.chain(subset.not_ready_addresses.iter().map(|address| (address, false)));
            let endpoints = all.map(|(address, is_ready)| SliceEndpoint {
                addresses: vec![address.ip.to_string()],
                conditions: EndpointConditions {
                    ready: Some(is_ready),
                    ..EndpointConditions::default()
                },
                ..SliceEndpoint::default()
            });
            EndpointSlice {
                endpoints: endpoints.collect(),
                ports: subset.ports.clone(),
                ..EndpointSlice::default()
            }
        })
    }
}

impl EndpointSubset {
    fn all(&self) -> impl Iterator<Item = IpAddr> {
        let all = self.addresses.iter().chain(&self.not_ready_addresses);
        all.map(|address| address.ip.to_canonical())
    }
}

impl Rules for Endpoints {
    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        for (index, subset) in self.subsets.iter().enumerate() {
            let path = format!("subsets[{index}]");
            for (field, addresses) in [
                ("addresses", &subset.addresses),
                ("notReadyAddresses", &subset.not_ready_addresses),
            ] {
                for (index, address) in addresses.iter().enumerate() {
                    check_endpoint_address(address.ip, &format!("{path}.{field}[{index}].ip"), errors);
                }
            }
            for (index, port) in subset.ports.iter().enumerate() {
                port.check(&format!("{path}.ports[{index}]"), errors);
                if port.port.is_none() {
                    errors.required(format!("{path}.ports[{index}].port"), "must be set");
                }
            }
            for (index, first) in repeated(subset.ports.iter().map(|port| &port.name)) {
                errors.duplicate(
                    format!("{path}.ports[{index}].name"),
                    format_args!("it is the name of ports[{first}] too; name each port as the Service does"),
                );
            }
        }
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.subsets == other.subsets
    }
}
