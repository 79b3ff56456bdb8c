//! The timeouts and limits that the plan sets for one flow.

use guideway_plan::health::Probe;
use guideway_plan::node::Protocol;
use guideway_plan::values::ForwardingMode;
use siphasher::sip::SipHasher24;

use super::{Service, dialed};
use crate::abi::{Flow, mode};
use crate::engine::Inputs;
use crate::lifetime::{FlowSettings, SECOND, fin_timeout, nanoseconds};
use crate::session::Reason;

impl Inputs {
    /// Whether the packets of a DirectReturn flow would reach the same endpoint without it.
    fn follows_table(&self, flow: &Flow, service: &Service) -> bool {
        let (Some(services), Some(pool)) = (&self.services, &service.pool) else {
            return false;
        };
        let (client, endpoint) = (&flow.mapping.client, flow.mapping.reply.source());
        let key = pool.flow_key(pool.key_socket(dialed(client), service.range), client.source());
        let hash = SipHasher24::new_with_key(&services.seed).hash(key.as_bytes());
        let chosen = pool.table.choose(hash).filter(|entry| pool.is_ready(*entry));
        service.mode == ForwardingMode::DirectReturn && chosen.is_some() && chosen == service.entry(endpoint)
    }

    pub(crate) fn flow_settings(&self, flow: &Flow, service: Option<&Service>) -> FlowSettings {
        let endpoint = flow.mapping.reply.source();
        let mut terms = FlowSettings {
            idle: i64::from(flow.mapping.initial) * SECOND,
            max_duration: None,
            replies: None,
            gone: None,
            follows_table: false,
        };
        if flow.is_quic() {
            return terms;
        }
        if flow.is_affinity_entry() {
            let kept = self
                .services
                .as_ref()
                .and_then(|all| all.sticky.get(&flow.mapping.client.scope()));
            terms.gone = kept
                .is_none_or(|kept| !kept.contains(&endpoint.ip()))
                .then_some(Reason::EndpointGone);
            return terms;
        }
        let entry = service.and_then(|service| service.entry(endpoint));
        let backend = service
            .zip(entry)
            .and_then(|(service, entry)| service.backend_settings(entry));
        let client = service.map(|service| &service.settings);
        if flow.mapping.client.protocol() == Protocol::Tcp {
            let idle = (backend.and_then(|backend| backend.tcp_idle_timeout))
                .or(client.and_then(|client| client.tcp_idle_timeout));
            terms.idle = nanoseconds(idle.unwrap_or(self.config.idle_timeout));
            if let Some(timeout) = backend.and_then(|backend| fin_timeout(flow, backend)) {
                terms.idle = terms.idle.min(timeout);
            }
            terms.max_duration = client
                .and_then(|client| client.max_connection_duration)
                .map(nanoseconds);
            terms.gone = self.is_deposed(flow, service).then_some(Reason::EndpointDown);
            terms.follows_table = flow.mapping.mode == mode::DIRECT_RETURN
                && !flow.is_assured()
                && service.is_some_and(|service| self.follows_table(flow, service));
        } else {
            let udp = backend.map(|backend| &backend.udp);
            terms.idle = nanoseconds(
                udp.and_then(|udp| udp.idle_timeout)
                    .unwrap_or(self.config.udp_idle_timeout),
            );
            terms.replies = udp
                .and_then(|udp| udp.expected_replies)
                .or_else(|| matches!(service?.probe(entry?)?, Probe::Dns(_)).then_some(1))
                .filter(|_| flow.mapping.mode == mode::NAT);
            let acl = client.and_then(|client| client.guard.sources.as_ref());
            terms.gone = match service.and_then(|service| service.pool.as_ref()) {
                None => Some(Reason::ListenerClosed),
                Some(_) if acl.is_some_and(|acl| !acl.admits(flow.mapping.client.source().ip())) => {
                    Some(Reason::AclDenied)
                }
                Some(pool) => entry
                    .is_none_or(|entry| !pool.serves(entry))
                    .then_some(Reason::EndpointGone),
            };
        }
        terms
    }
}
