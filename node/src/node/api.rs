//! Starts the API server.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use guideway_api::{AuditLog, Limits, Options, ServerTls, Transport};
use guideway_consensus::Consensus;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::{StartError, Tasks};
use crate::cluster::ConsensusCluster;
use crate::config::Config;
use crate::facts::VERSION;
use crate::floating::api::ApiAddresses;

/// Takes the API's port, before any listener can.
pub(super) async fn bind(config: &Config) -> Result<TcpListener, StartError> {
    let address = config.api_listen;
    let bound = TcpListener::bind(address).await;
    bound.map_err(|source| StartError::ApiBind { address, source })
}

/// Serves the API on `listener`, and on the floating addresses that it publishes to `served`.
pub(super) fn serve(
    config: &Config,
    consensus: &Consensus,
    (listener, served): (TcpListener, watch::Sender<BTreeSet<IpAddr>>),
    (cluster, metrics, audit): (ConsensusCluster, Arc<dyn Fn() -> String + Send + Sync>, AuditLog),
    servers: &mut Tasks,
) -> Result<(), StartError> {
    let tls = tls(consensus, servers)?;
    let transport = if config.api_plain_http {
        tracing::warn!(address = %config.api_listen, "the API is served without TLS, too, as api.plain_http asks");
        Transport::Both(tls.clone())
    } else {
        Transport::Tls(tls.clone())
    };
    let limits = Limits::default();
    let options = Options {
        version: VERSION.to_owned(),
        limits: limits.clone(),
        audit: audit.clone(),
        cookie_key: consensus.credentials().authority().cookie_key(),
        metrics: Some(metrics),
    };
    let router = guideway_api::router(Arc::new(cluster), options);
    let parts = ((router.clone(), Transport::Tls(tls), audit.clone()), limits.clone());
    let addresses = ApiAddresses {
        consensus: consensus.clone(),
        listen: config.api_listen,
        serve: Box::new(move |listener, mut alive| {
            let (parts, limits) = parts.clone();
            let stopped = async move { while alive.changed().await.is_ok() {} };
            Box::pin(guideway_api::serve(listener, parts, limits, stopped))
        }),
        served,
    };
    servers.running.spawn(addresses.run(servers.stop.subscribe()));
    let mut stop = servers.stop.subscribe();
    servers.running.spawn(async move {
        let stopped = async move {
            // A sender that is gone means the node is gone.
            if stop.wait_for(|stop| *stop).await.is_err() {
                tracing::debug!("API: the node went away without saying stop");
            }
        };
        guideway_api::serve(listener, (router, transport, audit), limits, stopped).await;
    });
    Ok(())
}

/// TLS with the certificate that members know this node by, and with each that follows it.
fn tls(consensus: &Consensus, servers: &mut Tasks) -> Result<ServerTls, StartError> {
    let credentials = consensus.credentials();
    let mut current = credentials.watch();
    let certified = Arc::clone(&current.borrow_and_update().certified);
    let tls = ServerTls::new(credentials.authority().certificate_pem(), certified)?;
    let (shown, mut stop) = (tls.clone(), servers.stop.subscribe());
    servers.running.spawn(async move {
        let follow = async {
            while current.changed().await.is_ok() {
                shown.show(Arc::clone(&current.borrow_and_update().certified));
            }
            // Without consensus there are no new certificates, and the node is about to stop.
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = follow => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    });
    Ok(tls)
}
