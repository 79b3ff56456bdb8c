//! Host profiles: the software that shares the nodes' hosts, and the cabling.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::random::Random;

/// One property of a host or of its network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    /// The real firewalld with its default settings, and the ports of `docs/operations/hosts.md`.
    Firewalld,
    /// The real systemd-networkd manages both NICs.
    Networkd,
    /// Docker's bridge with a container, and its kernel settings and netfilter rules.
    Docker,
    /// The marks, routing rules and strict reverse path filter of a VPN client.
    Vpn,
    /// A TCX program that ends tc processing, as Cilium's does.
    Tcx,
    /// Endpoints and NAT source addresses are on the second network.
    TwoNics,
    /// Endpoints are a millisecond away. Over veth they answer before the next packet is sent, which hides races.
    Distance,
    /// The nodes' default route is on the second network, and they have two isolated [back-end networks](super::networks).
    ManyNics,
    /// Two CPUs receive packets, as with a NIC that has two queues.
    Rps,
    /// The last node is a witness: 40 ms away, and not on the data network.
    Witness,
}

impl Feature {
    /// Every feature of the hosts and their cables.
    pub const ALL: [Feature; 9] = [
        Feature::Firewalld,
        Feature::Networkd,
        Feature::Docker,
        Feature::Vpn,
        Feature::Tcx,
        Feature::TwoNics,
        Feature::Distance,
        Feature::ManyNics,
        Feature::Rps,
    ];

    fn name(self) -> &'static str {
        match self {
            Feature::Firewalld => "firewalld",
            Feature::Networkd => "networkd",
            Feature::Docker => "docker",
            Feature::Vpn => "vpn",
            Feature::Tcx => "tcx",
            Feature::TwoNics => "two-nics",
            Feature::Distance => "distance",
            Feature::ManyNics => "many-nics",
            Feature::Rps => "rps",
            Feature::Witness => "witness",
        }
    }
}

/// A set of features. As text it is their names with commas, or `none`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile(BTreeSet<Feature>);

impl Default for Profile {
    /// The features that need no daemon, and leave the endpoints on the data network.
    fn default() -> Profile {
        Profile::of([
            Feature::Docker,
            Feature::Vpn,
            Feature::Tcx,
            Feature::ManyNics,
            Feature::Rps,
        ])
    }
}

impl Profile {
    /// A profile with these features.
    pub fn of(features: impl IntoIterator<Item = Feature>) -> Profile {
        Profile(features.into_iter().collect())
    }

    /// Draws a profile. It has two NICs in half of the draws, and each other feature in three of four.
    pub fn from_seed(seed: u64) -> Profile {
        let mut random = Random::new(seed);
        let odds = |feature| if feature == Feature::TwoNics { 2 } else { 4 };
        Profile::of((Feature::ALL.into_iter()).filter(|feature| random.below(odds(*feature)) > 0))
    }

    /// Whether it has a feature.
    pub fn has(&self, feature: Feature) -> bool {
        self.0.contains(&feature)
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.0.iter().map(|feature| feature.name()).collect();
        if names.is_empty() {
            f.write_str("none")
        } else {
            f.write_str(&names.join(","))
        }
    }
}

impl FromStr for Profile {
    type Err = String;

    fn from_str(text: &str) -> Result<Profile, String> {
        let feature = |name: &str| {
            let all = Profile::of(Feature::ALL.into_iter().chain([Feature::Witness]));
            let found = all.0.iter().copied().find(|feature| feature.name() == name);
            found.ok_or_else(|| format!("unknown host feature {name:?}; use none, or some of {all}"))
        };
        let names = text.split(',').filter(|_| text != "none");
        names.map(feature).collect::<Result<_, _>>().map(Profile)
    }
}
