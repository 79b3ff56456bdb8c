//! Keeps `identity/browser-ca.crt` in step with the members, the API's floating addresses and the cluster's CA.

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_consensus::Consensus;
use guideway_status::exposure::own_addresses;

/// One task, which runs until it is dropped.
pub(crate) async fn run(consensus: Consensus) {
    let (mut states, mut keyrings) = (consensus.watch(), consensus.credentials().watch_keyring());
    let mut saved = None;
    loop {
        let state = states.borrow_and_update().state.clone();
        let names = BTreeSet::from_iter(state.nodes().map(|(_, node)| node.facts.name.clone()));
        let own = state.nodes().flat_map(|(_, node)| own_addresses(&node.facts));
        let addresses: BTreeSet<IpAddr> = own
            .chain(state.api_addresses())
            .filter(|address| !address.is_unspecified())
            .collect();
        drop(state);
        let wanted = Some((
            names.clone(),
            addresses.clone(),
            keyrings.borrow_and_update().active().fingerprint(),
        ));
        if wanted != saved {
            let credentials = consensus.credentials().clone();
            let save = move || credentials.save_browser_certificate(&names, &addresses);
            if let Ok(Err(error)) = tokio::task::spawn_blocking(save).await {
                tracing::warn!(%error, "failed to save the CA certificate for browsers; copy that of another node");
            }
            saved = wanted;
        }
        tokio::select! {
            changed = states.changed() => if changed.is_err() { return },
            _ = keyrings.changed() => {}
        }
    }
}
