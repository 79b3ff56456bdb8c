//! Accept limits. A listening socket at one of them is not accepted from, so its clients wait in the backlog.

use std::sync::Arc;
use std::time::Duration;

use guideway_plan::plan::{AcceptLimit, Rate};

use crate::core::bucket::Bucket;
use crate::core::time::Micros;
use crate::state::limits::scope::{Scope, ScopeKey, Scopes};

/// The limits of one listening socket.
#[derive(Debug, Default)]
pub(crate) struct AcceptLimits(Vec<Limit>);

#[derive(Debug)]
struct Limit {
    scope: Arc<Scope>,
    connections: u32,
    rate: Option<Bucket>,
}

/// A connection's count toward each limit, released on drop.
#[derive(Debug)]
pub(crate) struct AcceptPermit(Vec<Arc<Scope>>);

/// A limit is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reached;

impl AcceptLimits {
    pub(crate) fn new<'a>(
        namespace: &str,
        limits: impl IntoIterator<Item = &'a AcceptLimit>,
        scopes: &Scopes,
    ) -> AcceptLimits {
        let per_second = |amount: u32| {
            Bucket::new(&Rate {
                amount: amount.into(),
                period: Duration::from_secs(1),
                burst: amount.into(),
            })
        };
        let limit = |limit: &AcceptLimit| Limit {
            scope: scopes.scope(ScopeKey::Accept(namespace.to_owned(), limit.name.clone())),
            connections: limit.connections.unwrap_or(u32::MAX),
            rate: limit.connections_per_second.map(per_second),
        };
        AcceptLimits(limits.into_iter().map(limit).collect())
    }

    /// Counts the next connection before it is accepted, so that two workers cannot take the same place.
    pub(crate) fn reserve(&self, now: Micros) -> Result<Option<AcceptPermit>, Reached> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let mut permit = AcceptPermit(Vec::with_capacity(self.0.len()));
        for limit in &self.0 {
            if limit.rate.is_some_and(|rate| !limit.scope.has_token(&rate, now)) {
                return Err(Reached);
            }
            permit
                .0
                .push(Scope::enter(&limit.scope, limit.connections).ok_or(Reached)?);
        }
        Ok(Some(permit))
    }

    /// Counts an accepted connection toward the rates. An accept that finds no connection takes no token.
    pub(crate) fn take_tokens(&self, now: Micros) {
        for limit in &self.0 {
            if let Some(rate) = &limit.rate {
                limit.scope.take(rate, now);
            }
        }
    }

    /// Counts a connection that another process has accepted, beyond the limits if need be.
    pub(crate) fn readmit(&self) -> Option<AcceptPermit> {
        let scopes = self.0.iter().filter_map(|limit| Scope::enter(&limit.scope, u32::MAX));
        (!self.0.is_empty()).then(|| AcceptPermit(scopes.collect()))
    }
}

impl Drop for AcceptPermit {
    fn drop(&mut self) {
        self.0.iter().for_each(|scope| scope.leave());
    }
}
