//! SNI routing on a TLS port, and the TLS settings of a plan.

use std::cmp::Reverse;
use std::sync::Arc;

use guideway_resources::settings::{Certificate, ClientSettings};

use super::{ListenerName, Route};

/// The listeners that share a port by name: all of TLS, or all of plain HTTP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsPort {
    /// Each host name once, the most specific first: ordered by [`HostPattern::specificity`].
    pub listeners: Vec<TlsListener>,
}

/// A listener of protocol TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsListener {
    /// The listener's qualified name.
    pub name: ListenerName,
    /// The hostnames that it serves.
    pub hostname: HostPattern,
    /// The ClientTrafficPolicy settings.
    pub settings: Arc<ClientSettings>,
    /// Whether TLS is terminated or passed through.
    pub handling: TlsHandling,
    /// Routes by intersected host name, each name once (the oldest route has it), ordered as listeners are.
    pub routes: Vec<(HostPattern, Route)>,
}

/// Whether TLS is terminated or passed through.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsHandling {
    /// The bytes are relayed unchanged, and the endpoint terminates TLS.
    Passthrough,
    /// There is no TLS. The name is the `Host` of the first request, and the bytes are relayed unchanged.
    PlainHttp,
    /// The node terminates TLS. The first certificate is the default; SNI selects the others.
    Terminate {
        /// The server certificates; never empty.
        certificates: Arc<[Arc<Certificate>]>,
    },
}

/// A pattern that matches SNI values.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HostPattern {
    /// This name, lower case.
    Exact(String),
    /// One or more labels before this suffix, which has no `*.` and is lower case.
    Wildcard(String),
    /// Any name, or no SNI.
    Any,
}

/// Why a ClientHello matches no route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unmatched {
    /// No listener on the port matches.
    Listener,
    /// The listener at this index matches, but none of its routes does. Less specific listeners are not tried.
    Route(usize),
}

/// TLS toward an endpoint (BackendTLSPolicy).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackendTls {
    /// SNI toward the endpoint, and, without `alternative_names`, the name its certificate must carry.
    pub hostname: String,
    /// DNS names and URIs of which the certificate must carry one.
    pub alternative_names: Vec<String>,
    /// The trusted CAs.
    pub roots: Roots,
}

/// Certificate authorities that are trusted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Roots {
    /// The system trust store.
    System,
    /// These CA certificates, in DER.
    Given(Arc<[Vec<u8>]>),
}

/// Up to this many patterns, a linear search is faster than a binary one.
const LINEAR_SEARCH_MAX: usize = 16;

impl TlsPort {
    /// Whether its listeners are of plain HTTP.
    pub fn is_http(&self) -> bool {
        (self.listeners.first()).is_some_and(|listener| listener.handling == TlsHandling::PlainHttp)
    }

    /// The listener that redirects a request which matches no route.
    pub fn redirecting(&self, unmatched: Unmatched) -> Option<&TlsListener> {
        let Unmatched::Route(index) = unmatched else {
            return None;
        };
        self.listeners
            .get(index)
            .filter(|listener| listener.redirects_to_https())
    }

    /// The listener and route for a case-insensitive SNI value, or for none. Takes one binary search per label.
    ///
    /// # Errors
    /// If no listener matches, or the most specific matching listener has no matching route.
    pub fn find(&self, name: Option<&str>) -> Result<(&TlsListener, &Route), Unmatched> {
        let name = name.map(str::to_ascii_lowercase);
        let name = name.as_deref();
        let index = most_specific(&self.listeners, |listener| &listener.hostname, name).ok_or(Unmatched::Listener)?;
        let listener = self.listeners.get(index).ok_or(Unmatched::Listener)?;
        let found = most_specific(&listener.routes, |(pattern, _)| pattern, name);
        let route = found.and_then(|route| listener.routes.get(route));
        route.map(|(_, route)| (listener, route)).ok_or(Unmatched::Route(index))
    }
}

impl TlsListener {
    /// Whether it answers requests with a redirect, in place of a route.
    pub fn redirects_to_https(&self) -> bool {
        self.handling == TlsHandling::PlainHttp && self.routes.is_empty() && self.settings.redirects_to_https
    }
}

/// The index of the most specific pattern that matches `name`; `sorted` is ordered by specificity.
fn most_specific<T>(sorted: &[T], pattern: impl Fn(&T) -> &HostPattern, name: Option<&str>) -> Option<usize> {
    if sorted.len() <= LINEAR_SEARCH_MAX {
        return sorted.iter().position(|item| pattern(item).matches(name));
    }
    let search = |wanted: Specificity<'_>| {
        let found = sorted.binary_search_by(|item| pattern(item).specificity().cmp(&wanted));
        found.ok()
    };
    if let Some(name) = name {
        let dots = name.match_indices('.').map(|(dot, _)| dot);
        let mut suffixes = dots.filter(|dot| *dot > 0).map(|dot| &name[dot + 1..]);
        let named = search(Specificity::exact(name))
            .or_else(|| suffixes.find_map(|suffix| search(Specificity::wildcard(suffix))));
        if named.is_some() {
            return named;
        }
    }
    let last = sorted.len() - 1;
    matches!(pattern(&sorted[last]), HostPattern::Any).then_some(last)
}

/// Pattern precedence: exact names, then wildcards by descending label count, then the catch-all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Specificity<'a> {
    class: u8,
    labels: Reverse<usize>,
    text: &'a str,
}

impl<'a> Specificity<'a> {
    fn exact(name: &'a str) -> Specificity<'a> {
        Specificity {
            class: 0,
            labels: Reverse(0),
            text: name,
        }
    }

    fn wildcard(suffix: &'a str) -> Specificity<'a> {
        Specificity {
            class: 1,
            labels: Reverse(suffix.split('.').count()),
            text: suffix,
        }
    }
}

impl HostPattern {
    /// The sort key; the most specific pattern sorts first.
    pub fn specificity(&self) -> Specificity<'_> {
        match self {
            HostPattern::Exact(name) => Specificity::exact(name),
            HostPattern::Wildcard(suffix) => Specificity::wildcard(suffix),
            HostPattern::Any => Specificity {
                class: 2,
                labels: Reverse(0),
                text: "",
            },
        }
    }

    /// Whether the pattern matches a lower-case name.
    pub fn matches(&self, name: Option<&str>) -> bool {
        match (self, name) {
            (HostPattern::Any, _) => true,
            (HostPattern::Exact(own), Some(name)) => own == name,
            (HostPattern::Wildcard(suffix), Some(name)) => name
                .strip_suffix(suffix.as_str())
                .is_some_and(|labels| labels.len() > 1 && labels.ends_with('.')),
            (HostPattern::Exact(_) | HostPattern::Wildcard(_), None) => false,
        }
    }
}
