//! The first compiler pass: maps listeners to routes, before pools are built.

use std::collections::BTreeMap;
use std::sync::Arc;

use guideway_plan::node::SocketKey;
use guideway_plan::plan::{HostPattern, ListenerName, TlsHandling};
use guideway_resources::certificate;
use guideway_resources::inheritance::AUTHORIZATION;
use guideway_resources::kind::Kind;
use guideway_resources::meta::Uid;
use guideway_resources::name::Name;
use guideway_resources::object::ObjectKey;
use guideway_resources::resource::{ClientTrafficPolicy, Listener, Secret, Service};
use guideway_resources::sealing::{self, Sealer};
use guideway_resources::settings::{Certificate, ClientSettings, SourceFilter};
use guideway_status::certificates::certificates;
use guideway_status::host::HostKey;
use guideway_status::index::{AttachPoint, Claim, Holder};
use guideway_status::listener::terminates;
use guideway_status::owner::Owner;
use guideway_status::{client_traffic, gateway_tls};
use imbl::OrdMap;

use crate::view::CompilerView;

/// Socket groups that are served, ordered by socket.
pub(crate) struct Drafts {
    pub(crate) listeners: Vec<Draft>,
    /// The certificates in use, by Secret.
    pub(crate) certificates: OrdMap<Name, Arc<Certificate>>,
    /// The filters in use, by ClientTrafficPolicy.
    pub(crate) filters: OrdMap<Name, Filter>,
}

/// A policy's compiled `authorization`.
#[derive(Clone)]
pub(crate) struct Filter {
    /// The policy's UID and generation.
    version: (Uid, i64),
    sources: Arc<SourceFilter>,
}

/// Certificates and filters cached from the previous plan.
#[derive(Clone, Copy, Default)]
pub(crate) struct Kept<'a> {
    pub(crate) certificates: Option<&'a OrdMap<Name, Arc<Certificate>>>,
    pub(crate) filters: Option<&'a OrdMap<Name, Filter>>,
}

/// One socket group and the routes of its sessions.
pub(crate) struct Draft {
    pub(crate) socket: SocketKey,
    pub(crate) served: Served,
}

/// How the sessions of a socket group are routed.
pub(crate) enum Served {
    Opaque {
        name: ListenerName,
        settings: Arc<ClientSettings>,
        route: Option<ObjectKey>,
    },
    /// Ordered by hostname, most specific first.
    Tls(Vec<TlsDraft>),
}

/// A listener of protocol TLS.
pub(crate) struct TlsDraft {
    pub(crate) name: ListenerName,
    pub(crate) hostname: HostPattern,
    pub(crate) settings: Arc<ClientSettings>,
    pub(crate) handling: TlsHandling,
    /// Ordered by hostname, most specific first.
    pub(crate) routes: Vec<(HostPattern, ObjectKey)>,
}

impl Served {
    pub(crate) fn routes(&self) -> Vec<&ObjectKey> {
        match self {
            Served::Opaque { route, .. } => route.iter().collect(),
            Served::Tls(listeners) => {
                let routes = listeners.iter().flat_map(|listener| &listener.routes);
                routes.map(|(_, route)| route).collect()
            }
        }
    }
}

impl Drafts {
    /// Drafts the listeners of some socket groups, given all claims on them. Unchanged certificates and filters are reused from
    /// `before`; `sealer` decrypts the other certificates.
    pub(crate) fn of<'a>(
        state: &dyn CompilerView,
        claims: impl Iterator<Item = (&'a SocketKey, &'a Claim)>,
        before: Kept<'_>,
        sealer: Option<&dyn Sealer>,
    ) -> Drafts {
        let mut builder = DraftBuilder {
            state,
            before,
            sealer,
            holders: BTreeMap::new(),
            certificates: OrdMap::new(),
            filters: OrdMap::new(),
            unset: Arc::default(),
        };
        let mut sockets: BTreeMap<SocketKey, Vec<&Claim>> = BTreeMap::new();
        for (socket, claim) in claims {
            sockets.entry(*socket).or_default().push(claim);
        }
        let mut listeners = Vec::new();
        for (socket, claims) in sockets {
            let winners = claims.into_iter().filter(|claim| builder.holds_all(claim));
            let winners: Vec<&Claim> = winners.collect();
            let served = builder.serve(&socket, &winners);
            listeners.extend(served.map(|served| Draft { socket, served }));
        }
        Drafts {
            listeners,
            certificates: builder.certificates,
            filters: builder.filters,
        }
    }
}

struct DraftBuilder<'a> {
    state: &'a dyn CompilerView,
    before: Kept<'a>,
    sealer: Option<&'a dyn Sealer>,
    holders: BTreeMap<SocketKey, Option<Holder>>,
    certificates: OrdMap<Name, Arc<Certificate>>,
    filters: OrdMap<Name, Filter>,
    /// Shared by the listeners without a policy.
    unset: Arc<ClientSettings>,
}

impl DraftBuilder<'_> {
    /// Whether a listener won all its claims. One that lost any is not accepted, and serves nothing.
    fn holds_all(&mut self, claim: &Claim) -> bool {
        let index = self.state.index();
        let claims = index.claims_of(&claim.rank.owner);
        let mut own = claims.iter().filter(|(_, other)| other.listener == claim.listener);
        own.all(|(socket, claim)| {
            let holder = self.holders.entry(*socket).or_insert_with(|| index.holder(socket));
            index.conflict(socket, claim, holder.as_ref()).is_none()
        })
    }

    fn serve(&mut self, socket: &SocketKey, winners: &[&Claim]) -> Option<Served> {
        let by_name = self.holders.get(socket).and_then(|holder| holder.as_ref())?.by_name;
        let mut listeners = Vec::new();
        for claim in winners {
            let owner = Owner::of(self.state, &claim.rank.owner)?;
            let Some(listener) = owner.listeners.iter().find(|listener| listener.name == claim.listener) else {
                continue;
            };
            // A TCP listener that redirects has the port to itself until a site joins it.
            if !by_name || (winners.len() == 1 && listener.protocol == "TCP") {
                let point = (claim.point(), HostKey::any());
                let winner = self.state.index().carried.first(&point);
                let winner = winner.filter(|_| gateway_tls::refusal(self.state, &owner, listener).is_none());
                return Some(Served::Opaque {
                    name: ListenerName::of(&claim.rank.owner, &claim.listener),
                    settings: self.settings(&owner, listener),
                    route: winner.map(|winner| winner.key.clone()),
                });
            }
            listeners.push(self.tls(claim, &owner, listener));
        }
        listeners.sort_by(|one, other| one.hostname.specificity().cmp(&other.hostname.specificity()));
        (!listeners.is_empty()).then_some(Served::Tls(listeners))
    }

    fn tls(&mut self, claim: &Claim, owner: &Owner<'_>, listener: &Listener) -> TlsDraft {
        let mut routes = self.routes(&claim.point());
        let mut handling = match claim.preread.is_http {
            true => TlsHandling::PlainHttp,
            false => TlsHandling::Passthrough,
        };
        let mut settings = self.settings(owner, listener);
        if gateway_tls::refusal(self.state, owner, listener).is_some() {
            routes.clear();
        } else if terminates(listener) {
            if let Some(frontend) = gateway_tls::frontend(self.state, owner, listener, self.sealer) {
                Arc::make_mut(&mut settings).gateway_clients = Some(frontend.trust);
            }
            if let Some(clients) = client_traffic::clients(self.state, owner, &listener.name, self.sealer) {
                Arc::make_mut(&mut settings).clients = Some(clients);
            }
            let found = certificates(self.state, owner, listener);
            let chains: Vec<_> = found
                .valid
                .iter()
                .filter_map(|secret| self.certificate(secret))
                .collect();
            if chains.is_empty() {
                // Keep the listener without routes, so that connections to its hostnames are refused. Omitting it would
                // send them to a wildcard listener.
                routes.clear();
            } else {
                handling = TlsHandling::Terminate {
                    certificates: chains.into(),
                };
            }
        }
        TlsDraft {
            name: ListenerName::of(&claim.rank.owner, &claim.listener),
            hostname: HostKey::of(listener.hostname.as_deref()).pattern(),
            settings,
            handling,
            routes,
        }
    }

    /// The winning route for each hostname of a listener.
    fn routes(&self, point: &AttachPoint) -> Vec<(HostPattern, ObjectKey)> {
        let start = (point.clone(), HostKey::default());
        let carried = self.state.index().carried.from(start);
        let mut last = None;
        let mut routes = Vec::new();
        for ((_, name), route) in carried.take_while(|((other, _), _)| other == point) {
            // The first route of each hostname wins.
            if last.replace(name) != Some(name) {
                routes.push((name.pattern(), route.key.clone()));
            }
        }
        routes.sort_by(|(one, _), (other, _)| one.specificity().cmp(&other.specificity()));
        routes
    }

    /// The listener's policy. On the Gateway of a Service, a client must also be in the Service's source ranges.
    fn settings(&mut self, owner: &Owner<'_>, listener: &Listener) -> Arc<ClientSettings> {
        let mut settings = self.policy_settings(owner, listener);
        if let Some(Ok(secret)) = gateway_tls::backend_certificate(self.state, owner.gateway) {
            Arc::make_mut(&mut settings).backend_certificate = self.certificate(secret);
        }
        if let Some(Ok(range)) = self.state.port_range(&owner.point(&listener.name)) {
            Arc::make_mut(&mut settings).port_range = Some(*range);
        }
        if owner.gateway.is_ipv4_only(&listener.name) {
            Arc::make_mut(&mut settings).is_ipv4_only = true;
        }
        let service = self.state.generating_service(&owner.gateway.metadata);
        if let Some(ranges) = service.and_then(Service::source_filter) {
            let sources = &mut Arc::make_mut(&mut settings).guard.sources;
            let both = sources.as_ref().map(|policy| policy.intersection(&ranges));
            *sources = Some(Arc::new(both.unwrap_or(ranges)));
        }
        settings
    }

    fn policy_settings(&mut self, owner: &Owner<'_>, listener: &Listener) -> Arc<ClientSettings> {
        let Some(policy) = client_traffic::policies(self.state, owner, &listener.name).merged() else {
            return Arc::clone(&self.unset);
        };
        let settings = ClientSettings {
            refusals: guideway_resources::fields::client_refusals(&policy.spec),
            ..policy.settings_with(policy.source(AUTHORIZATION).and_then(|source| self.filter(source)))
        };
        if settings == *self.unset {
            Arc::clone(&self.unset)
        } else {
            Arc::new(settings)
        }
    }

    /// The filter of a policy, made once for all listeners that have it, and again only when its spec changes.
    fn filter(&mut self, policy: &ClientTrafficPolicy) -> Option<Arc<SourceFilter>> {
        let authorization = policy.spec.authorization.as_ref()?;
        let name = Name::of(&policy.metadata);
        if let Some(filter) = self.filters.get(&name) {
            return Some(Arc::clone(&filter.sources));
        }
        let version = (policy.metadata.uid.clone(), policy.metadata.generation);
        let before = self.before.filters.and_then(|filters| filters.get(&name));
        let sources = match before.filter(|before| before.version == version) {
            Some(before) => Arc::clone(&before.sources),
            None => authorization.shared_filter(),
        };
        let compiled = Arc::clone(&sources);
        self.filters.insert(name, Filter { version, sources });
        Some(compiled)
    }

    fn certificate(&mut self, secret: &Secret) -> Option<Arc<Certificate>> {
        let name = Name::of(&secret.metadata);
        if let Some(certificate) = self.certificates.get(&name) {
            return Some(Arc::clone(certificate));
        }
        let mut version = format!("{}/{}", secret.metadata.uid.0, secret.metadata.resource_version);
        // A last good version from the middle of a command has its predecessor's resource version.
        if self
            .state
            .last_good(&name.key(Kind::Secret), certificate::Content::Certificate)
            .is_some()
        {
            version += &format!("/{}", secret.metadata.generation);
        }
        let before = self.before.certificates.and_then(|before| before.get(&name));
        let certificate = match before.filter(|before| before.version == version) {
            Some(before) => Arc::clone(before),
            None => {
                let (chain, key) = self.material(secret)?;
                Arc::new(Certificate {
                    origin: name.to_string(),
                    version,
                    chain,
                    key,
                })
            }
        };
        self.certificates.insert(name, Arc::clone(&certificate));
        Some(certificate)
    }
}

impl DraftBuilder<'_> {
    /// The chain and key. Without a sealer they are empty for an encrypted Secret, and the plan cannot serve traffic.
    fn material(&self, secret: &Secret) -> Option<(Vec<Vec<u8>>, Vec<u8>)> {
        let read = match self.sealer {
            None if secret.sealed.is_some() => return Some(Default::default()),
            None => certificate::of_secret(secret),
            Some(sealer) => certificate::of_secret(&sealing::open(secret, sealer).ok()?),
        };
        read.ok().map(|read| (read.chain, read.key))
    }
}
