//! Lookups of SRV records (RFC 2782) and of their targets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use futures_util::{StreamExt, stream};
use guideway_resources::srv::SrvGroup;
use hickory_resolver::proto::rr::{RData, RecordType};

use super::{Client, explain, search, within};
use crate::controllers::resolver::answers::{Resolved, ResolvedSrv};

/// Maximum records per name. Beyond it, only the first by priority and port are used.
const MAX_RECORDS: usize = 256;

/// Maximum concurrent target lookups for one name.
const MAX_CONCURRENT_TARGETS: usize = 8;

impl Client {
    /// Resolves an SRV name. An empty result is an error, as for a hostname. So is a target whose lookup fails, since its
    /// addresses would otherwise count as removed; a target that does not exist is left out.
    pub(in crate::controllers::resolver) async fn look_up_srv(&self, name: &str) -> Result<ResolvedSrv, String> {
        let settings = &self.settings();
        let lookup = search(settings, name, |resolver, name| async move {
            within(settings.timeout, resolver.lookup(name, RecordType::SRV)).await
        });
        let lookup = lookup.await.map_err(|error| explain(&error))?;
        let records = lookup.answers().iter().filter_map(|record| match &record.data {
            // The target "." means that the service is not available.
            RData::SRV(srv) if !srv.target.is_root() => {
                let (priority, port, weight) = (srv.priority, srv.port, srv.weight);
                (port > 0).then(|| (SrvGroup { priority, port, weight }, srv.target.to_ascii()))
            }
            _ => None,
        });
        let records: BTreeSet<(SrvGroup, String)> = records.collect();
        let records: Vec<(SrvGroup, String)> = records.into_iter().take(MAX_RECORDS).collect();
        let targets = self
            .resolve_targets(records.iter().map(|(_, target)| target.clone()).collect())
            .await?;
        let mut found = ResolvedSrv {
            groups: BTreeMap::new(),
            ttl: lookup.valid_until().saturating_duration_since(Instant::now()),
            is_complete: true,
        };
        for (group, target) in &records {
            if let Some(resolved) = targets.get(target).filter(|resolved| !resolved.addresses.is_empty()) {
                found.groups.entry(*group).or_default().extend(&resolved.addresses);
                found.ttl = found.ttl.min(resolved.ttl);
                found.is_complete &= resolved.is_complete;
            }
        }
        if found.groups.is_empty() {
            return Err("no SRV record has a target with an address".to_owned());
        }
        Ok(found)
    }

    async fn resolve_targets(&self, targets: BTreeSet<String>) -> Result<BTreeMap<String, Resolved>, String> {
        let lookups = stream::iter(targets).map(|target| async move { (self.resolve(&target).await, target) });
        let mut lookups = lookups.buffer_unordered(MAX_CONCURRENT_TARGETS);
        let mut found = BTreeMap::new();
        while let Some((result, target)) = lookups.next().await {
            match result {
                Ok(resolved) => drop(found.insert(target, resolved)),
                Err(error) if error.is_no_records_found() => {}
                Err(error) => return Err(format!("target {target}: {}", explain(&error))),
            }
        }
        Ok(found)
    }
}
