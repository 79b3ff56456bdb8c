//! Hands rotated cluster keys to the parts of a node that use them. Each function is one task, which runs until it is
//! dropped.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use guideway_admin::kubeconfig::{ADMIN_KUBECONFIG, AdminError};
use guideway_api::ServerTls;
use guideway_consensus::{Consensus, Credentials, Keyring};
use guideway_identity::{CookieKey, has_authority, with_credentials};
use guideway_state::state::Applied;
use guideway_vip::Announcer;
use guideway_vip::wire::HeartbeatKey;
use tokio::sync::watch;

/// Keeps the API's server certificate, client CAs and cookie key current.
pub(crate) async fn update_api(credentials: Credentials, tls: ServerTls, cookie_key: CookieKey) {
    let (mut certificates, mut keyrings) = (credentials.watch(), credentials.watch_keyring());
    certificates.mark_changed();
    keyrings.mark_changed();
    loop {
        // `credentials` holds both senders, so neither wait fails.
        tokio::select! {
            _ = certificates.changed() => tls.show(Arc::clone(&certificates.borrow_and_update().certified)),
            _ = keyrings.changed() => {
                let keyring = keyrings.borrow_and_update().clone();
                // Never both keys: renewal would turn a cookie forged with the old one into a valid one.
                cookie_key.replace(&keyring.active().cookie_key());
                if let Err(error) = tls.trust(&keyring.bundle_pem()) {
                    tracing::error!(%error, "failed to update the API's client CAs; keeping the previous ones");
                }
            }
        }
    }
}

pub(crate) fn heartbeat_key(keyring: &Keyring) -> HeartbeatKey {
    let standby = keyring.standby().map(guideway_identity::Authority::heartbeat_secret);
    HeartbeatKey::new(&keyring.active().heartbeat_secret()).accepting(standby.as_deref())
}

/// Keeps the key of the floating addresses' heartbeats current.
pub(crate) async fn update_heartbeats(mut keyrings: watch::Receiver<Arc<Keyring>>, announcer: Arc<Announcer>) {
    while keyrings.changed().await.is_ok() {
        announcer.set_key(heartbeat_key(&keyrings.borrow_and_update()));
    }
}

/// Passes each state on once this node can decrypt its Secrets, so that a node that missed a rotation keeps serving TLS
/// meanwhile.
pub(crate) async fn forward_decryptable(consensus: Consensus, states: watch::Sender<Applied>) {
    let mut applied = consensus.watch();
    loop {
        let next = applied.borrow_and_update().clone();
        if next.index != states.borrow().index {
            consensus.await_keys(&next.state).await;
            states.send_replace(next);
        }
        if applied.changed().await.is_err() {
            return;
        }
    }
}

/// Keeps `admin.kubeconfig` working, if there is one.
pub(crate) async fn update_kubeconfig(credentials: Credentials, data_dir: PathBuf) {
    let mut keyrings = credentials.watch_keyring();
    loop {
        let (keyring, path) = (keyrings.borrow_and_update().clone(), data_dir.join(ADMIN_KUBECONFIG));
        if keyring.is_rotated()
            && let Ok(Err(error)) = tokio::task::spawn_blocking(move || reissue(&keyring, &path)).await
        {
            tracing::warn!(%error, "{ADMIN_KUBECONFIG} was not updated for the new CA; run `guideway kubeconfig`");
        }
        if keyrings.changed().await.is_err() {
            return;
        }
    }
}

fn reissue(keyring: &Keyring, path: &Path) -> Result<(), AdminError> {
    let failed = |source| AdminError::Write {
        path: path.to_owned(),
        source,
    };
    let (text, bundle) = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        read => (read.map_err(failed)?, keyring.bundle_pem()),
    };
    if has_authority(&text, &bundle) {
        return Ok(());
    }
    let (certificate, key) = guideway_admin::kubeconfig::admin_certificate(keyring)?;
    let text = with_credentials(&text, &bundle, &certificate, &key);
    let text = text.ok_or_else(|| failed(std::io::Error::other("it contains other users or clusters")))?;
    guideway_admin::kubeconfig::write_private(path, &text)
}
