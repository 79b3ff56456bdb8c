//! Gives the API the certificates that IPAddressPools name in `apiCertificate`.

use std::collections::BTreeMap;
use std::sync::Arc;

use guideway_api::ServerTls;
use guideway_consensus::Consensus;
use guideway_resources::resource::{ApiCertificate, Secret};
use guideway_resources::{certificate, sealing};
use rustls::client::verify_server_name;
use rustls::crypto::aws_lc_rs;
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};

/// Runs until the node stops. A name without a usable certificate gets the node's own.
pub(crate) async fn run(consensus: Consensus, tls: ServerTls) {
    let mut states = consensus.watch();
    let mut loaded: Vec<(ApiCertificate, Option<Secret>)> = Vec::new();
    loop {
        let state = Arc::clone(&states.borrow_and_update().state);
        let wanted = state
            .api_certificates()
            .map(|(wanted, _)| (wanted, state.certificate_in_force(&wanted.secret())));
        let wanted = Vec::from_iter(wanted);
        if !(loaded.iter().map(|(wanted, secret)| (wanted, secret.as_ref()))).eq(wanted.iter().copied()) {
            loaded = wanted
                .into_iter()
                .map(|(wanted, secret)| (wanted.clone(), secret.cloned()))
                .collect();
            consensus.await_keys(&state).await;
            let mut named = BTreeMap::new();
            for (ApiCertificate { hostname, .. }, secret) in &loaded {
                match load(&consensus, hostname, secret.as_ref()) {
                    Ok(certified) => drop(named.entry(hostname.clone()).or_insert(certified)),
                    Err(error) => {
                        tracing::warn!(%hostname, %error, "cannot use apiCertificate; the API presents the cluster's")
                    }
                }
            }
            tls.show_named(named);
        }
        if states.changed().await.is_err() {
            return;
        }
    }
}

fn load(consensus: &Consensus, hostname: &str, secret: Option<&Secret>) -> Result<Arc<CertifiedKey>, String> {
    if covers(&consensus.credentials().current().certified, hostname) {
        return Err(
            "it is a name of this node, for which kubeconfigs expect the cluster's CA; choose another name".to_owned(),
        );
    }
    let secret = secret.ok_or("its Secret does not exist")?;
    let secret = sealing::open(secret, consensus.credentials().sealing()).map_err(|error| error.to_string())?;
    let found = certificate::of_secret(&secret).map_err(|error| error.to_string())?;
    let key = PrivateKeyDer::from_pem_slice(&found.key).map_err(|error| error.to_string())?;
    let chain = found.chain.into_iter().map(CertificateDer::from).collect();
    let certified =
        CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider()).map_err(|error| error.to_string())?;
    if !covers(&certified, hostname) {
        return Err(format!("the Secret's certificate is for {:?}", found.dns_names));
    }
    Ok(Arc::new(certified))
}

fn covers(certified: &CertifiedKey, hostname: &str) -> bool {
    let leaf = certified.end_entity_cert().and_then(ParsedCertificate::try_from);
    (leaf.ok().zip(ServerName::try_from(hostname).ok()))
        .is_some_and(|(leaf, name)| verify_server_name(&leaf, &name).is_ok())
}
