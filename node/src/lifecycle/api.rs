//! Starts the API server.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use guideway_admin::node_info::VERSION;
use guideway_api::{AuditLog, Limits, Options, ServerTls, Transport};
use guideway_config::Config;
use guideway_consensus::Consensus;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::{StartError, Tasks};
use crate::controllers::floating::api::ApiAddresses;
use crate::controllers::{api_certificates, key_rotation};
use crate::lifecycle::api_backend::ConsensusCluster;

/// Binds the API's port before a Gateway listener can take it.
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
    (servers, runtime): (&mut Tasks, &Handle),
) -> Result<(), StartError> {
    let (credentials, keyring) = (consensus.credentials(), consensus.credentials().keyring());
    let tls = ServerTls::new(&keyring.bundle_pem(), Arc::clone(&credentials.current().certified))?;
    let cookie_key = keyring.active().cookie_key();
    servers.spawn(key_rotation::update_api(
        credentials.clone(),
        tls.clone(),
        cookie_key.clone(),
    ));
    servers.spawn(crate::controllers::browser_ca::run(consensus.clone()));
    servers.spawn(api_certificates::run(consensus.clone(), tls.clone()));
    servers.spawn(key_rotation::update_kubeconfig(
        credentials.clone(),
        config.data_dir.clone(),
    ));
    let transport = if config.api_plain_http {
        tracing::warn!(address = %config.api_listen, "the API also accepts plain HTTP, because api.plain_http is set");
        Transport::Both(tls.clone())
    } else {
        Transport::Tls(tls.clone())
    };
    let limits = Limits::default();
    let options = Options {
        version: VERSION.to_owned(),
        limits: limits.clone(),
        audit: audit.clone(),
        cookie_key,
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
    if !consensus.is_witness() {
        servers
            .running
            .spawn_on(addresses.run(servers.stop.subscribe()), runtime);
    }
    let mut stop = servers.stop.subscribe();
    let server = async move {
        let stopped = async move {
            // The channel closes if the node is dropped.
            if stop.wait_for(|stop| *stop).await.is_err() {
                tracing::debug!("stopping the API: the node was dropped without a shutdown");
            }
        };
        guideway_api::serve(listener, (router, transport, audit), limits, stopped).await;
    };
    servers.running.spawn_on(server, runtime);
    Ok(())
}
