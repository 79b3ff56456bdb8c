//! A listener's inbound PROXY protocol policy.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use guideway_plan::plan::{BackendSettings, ClientSettings, ProxyIn};

use crate::core::expiry::Timeouts;
use crate::listener::settings::SessionSettings;

/// The policy of one listener or TLS port under one plan.
#[derive(Clone, Debug)]
pub(crate) struct ProxyPolicy {
    pub(crate) settings: Arc<ProxyIn>,
    /// The settings that apply until the header is complete.
    pub(crate) session_settings: Rc<SessionSettings>,
}

/// How to treat a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProxyVerdict {
    Plain,
    /// Read a header, which may be optional.
    Header,
    /// Reject the untrusted source.
    Refused,
}

impl ProxyPolicy {
    pub(crate) fn of(settings: Option<&Arc<ProxyIn>>, defaults: &Timeouts) -> Option<ProxyPolicy> {
        let settings = settings?;
        let waits = ClientSettings {
            handshake_timeout: Some(settings.timeout),
            ..ClientSettings::default()
        };
        Some(ProxyPolicy {
            settings: Arc::clone(settings),
            session_settings: Rc::new(SessionSettings::new(&waits, &BackendSettings::default(), defaults)),
        })
    }

    pub(crate) fn verdict(&self, source: IpAddr) -> ProxyVerdict {
        if self.settings.ignores_untrusted || self.settings.trusts(source) {
            ProxyVerdict::Header
        } else if self.settings.optional {
            ProxyVerdict::Plain
        } else {
            ProxyVerdict::Refused
        }
    }
}
