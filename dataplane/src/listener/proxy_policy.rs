//! A listener's inbound PROXY protocol policy.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use guideway_model::plan::{BackendSettings, ClientSettings, ProxyIn};

use crate::core::expiry::Timeouts;
use crate::listener::settings::SessionSettings;

/// The gate of one listener, or of a TLS port, under one plan.
#[derive(Clone, Debug)]
pub(crate) struct ProxyPolicy {
    pub(crate) settings: Arc<ProxyIn>,
    /// Until the header is whole.
    pub(crate) terms: Rc<SessionSettings>,
}

/// How a connection passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProxyVerdict {
    /// As it is.
    Plain,
    /// With a header, or, where that is optional, without.
    Header,
    /// Not at all.
    Refused,
}

impl ProxyPolicy {
    /// The gate that settings ask for.
    pub(crate) fn of(settings: Option<&Arc<ProxyIn>>, defaults: &Timeouts) -> Option<ProxyPolicy> {
        let settings = settings?;
        let waits = ClientSettings {
            handshake_timeout: Some(settings.timeout),
            ..ClientSettings::default()
        };
        Some(ProxyPolicy {
            settings: Arc::clone(settings),
            terms: Rc::new(SessionSettings::new(&waits, &BackendSettings::default(), defaults)),
        })
    }

    /// How a connection from `source` passes.
    pub(crate) fn pass(&self, source: IpAddr) -> ProxyVerdict {
        if self.settings.trusts(source) {
            ProxyVerdict::Header
        } else if self.settings.optional {
            ProxyVerdict::Plain
        } else {
            ProxyVerdict::Refused
        }
    }
}
