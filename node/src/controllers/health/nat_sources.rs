//! Repeats the login of a database check from the NAT source addresses, since those servers admit and block clients by address.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use guideway_health::Prober;
use guideway_plan::health::CheckTarget;

use crate::data_path::forwarding::Forwarding;
use crate::system::timers::aligned_interval;

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_LOGINS: usize = 16;

/// Runs until it is dropped.
pub(super) async fn check(forwarding: &Arc<Forwarding>, prober: &Prober) {
    let (mut ticks, mut refusals) = (aligned_interval(INTERVAL), BTreeMap::<_, String>::new());
    loop {
        ticks.tick().await;
        if refusals.is_empty() && !forwarding.has_routes() {
            continue;
        }
        let (own, known) = (Arc::clone(forwarding), refusals.clone());
        let exchange = move || {
            let known = known
                .into_iter()
                .map(|((endpoint, source), message)| (endpoint, (source, message)));
            own.forwarder.set_refusals(known.collect());
            own.forwarder.login_paths()
        };
        let paths = tokio::task::spawn_blocking(exchange).await.unwrap_or_default();
        refusals.retain(|path, _| paths.contains_key(path));
        let logins = stream::iter(paths).map(|(path @ (endpoint, source), (port, check))| async move {
            let watched = CheckTarget { endpoint, check };
            let refusal = tokio::time::timeout(TIMEOUT, prober.refusal(&watched, SocketAddr::new(source, port))).await;
            (path, refusal.unwrap_or_else(|elapsed| Err(elapsed.to_string())))
        });
        for (path, result) in logins.buffer_unordered(CONCURRENT_LOGINS).collect::<Vec<_>>().await {
            match result {
                Ok(Some(message)) => drop(refusals.insert(path, message)),
                Ok(None) => drop(refusals.remove(&path)),
                Err(error) => tracing::debug!(%error, endpoint = %path.0, "failed to log in from a NAT source address"),
            }
        }
    }
}
