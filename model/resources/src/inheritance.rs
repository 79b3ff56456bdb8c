//! How traffic policies add up: a setting comes from the most specific policy that sets it (GEP-713).

mod settings;

use std::borrow::Cow;

use serde::Serialize;

use crate::kind::Kind;
use crate::meta::ObjectMeta;
use crate::name::Name;
use crate::object::{Object, ObjectKey};

pub use self::settings::{AFFINITY, AUTHORIZATION, CLIENT_CERTIFICATE, HEALTH_CHECK, PORT_RANGE, RULE_WIDE};

/// The fields of a policy that are inherited together, because they only make sense together.
#[derive(Debug)]
pub struct Setting<Spec> {
    /// The path below `spec`. Several fields of one parent are written as `tls.minVersion/maxVersion`.
    pub name: &'static str,
    is_set: fn(&Spec) -> bool,
    /// Copies the fields from the second spec to the first.
    copy: fn(&mut Spec, &Spec),
}

/// The paths of a setting's fields below `spec`.
pub fn fields_of(setting: &str) -> impl Iterator<Item = String> {
    let (parent, names) = setting.split_at(setting.rfind('.').map_or(0, |dot| dot + 1));
    names.split('/').map(move |name| format!("{parent}{name}"))
}

/// A ClientTrafficPolicy or a BackendTrafficPolicy.
pub trait TrafficPolicy: Sized + 'static {
    /// Its `spec`.
    type Spec: Clone + Default + Serialize + std::fmt::Debug;
    /// Its kind.
    const KIND: Kind;
    /// Every setting of the kind.
    const SETTINGS: &'static [Setting<Self::Spec>];

    /// The policy in an object of this kind.
    fn of(object: &Object) -> Option<&Self>;
    /// Its metadata.
    fn metadata(&self) -> &ObjectMeta;
    /// Its spec.
    fn spec(&self) -> &Self::Spec;
    /// Whether less specific policies supply the settings that it lacks.
    fn inherits(&self) -> bool;
    /// Whether the settings of a spec can work together.
    fn is_consistent(spec: &Self::Spec) -> bool;

    /// Its key.
    fn key(&self) -> ObjectKey {
        Name::of(self.metadata()).key(Self::KIND)
    }

    /// The names of the settings that it sets.
    fn settings(&self) -> impl Iterator<Item = &'static str> {
        let set = Self::SETTINGS.iter().filter(|setting| (setting.is_set)(self.spec()));
        set.map(|setting| setting.name)
    }
}

/// The sum of one or more policies.
#[derive(Debug)]
pub struct Merged<'a, P: TrafficPolicy> {
    /// The settings in force. Its `targetRefs` mean nothing.
    pub spec: Cow<'a, P::Spec>,
    /// Each setting that is set, and the policy that it comes from.
    pub sources: Vec<(&'static str, &'a P)>,
}

impl<'a, P: TrafficPolicy> Merged<'a, P> {
    /// Adds up policies in order of precedence; `None` if there are none. A setting that cannot work with those before it is left out.
    pub fn of(policies: impl IntoIterator<Item = &'a P>) -> Option<Self> {
        let mut policies = policies.into_iter();
        let first = policies.next()?;
        let mut merged = Merged {
            spec: Cow::Borrowed(first.spec()),
            sources: first.settings().map(|name| (name, first)).collect(),
        };
        for policy in policies {
            for setting in P::SETTINGS {
                if (setting.is_set)(policy.spec()) && !(setting.is_set)(&merged.spec) {
                    merged.inherit(setting, policy);
                }
            }
        }
        Some(merged)
    }

    fn inherit(&mut self, setting: &Setting<P::Spec>, policy: &'a P) {
        let spec = self.spec.to_mut();
        (setting.copy)(spec, policy.spec());
        if P::is_consistent(spec) {
            self.sources.push((setting.name, policy));
        } else {
            (setting.copy)(spec, &P::Spec::default());
        }
    }

    /// The policy that a setting comes from.
    pub fn source(&self, setting: &str) -> Option<&'a P> {
        let found = self.sources.iter().find(|(name, _)| *name == setting);
        found.map(|(_, policy)| *policy)
    }
}

/// The names of the settings of a kind; none if it is no traffic policy.
pub(crate) fn setting_names(kind: Kind) -> Vec<&'static str> {
    fn names<P: TrafficPolicy>() -> Vec<&'static str> {
        P::SETTINGS.iter().map(|setting| setting.name).collect()
    }
    match kind {
        Kind::ClientTrafficPolicy => names::<crate::resource::ClientTrafficPolicy>(),
        Kind::BackendTrafficPolicy => names::<crate::resource::BackendTrafficPolicy>(),
        _ => Vec::new(),
    }
}
