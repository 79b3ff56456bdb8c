//! The demo's dashboard token.

use std::time::Duration;

use guideway_client::Client;

use super::layout::Layout;
use super::{DemoError, kubeconfig};

/// How long the request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The token's lifetime. `guideway token create` can issue another.
const LIFE: Duration = Duration::from_secs(7 * 24 * 3600);
const USER: &str = "demo";
/// The cluster-admin group.
const GROUP: &str = "system:masters";

/// The dashboard's URL and token.
pub(super) struct SignIn {
    /// At the last node: the demo proposes to kill the first. `None` if the dashboard is not in this binary.
    pub(super) url: Option<String>,
    pub(super) token: String,
}

/// Makes the token.
pub(super) async fn prepare(layout: &Layout, has_dashboard: bool) -> Result<SignIn, DemoError> {
    let last = &layout.nodes[layout.nodes.len() - 1];
    let client = Client::new(kubeconfig::access(layout)?.at(&last.api()), REQUEST_TIMEOUT);
    let token = guideway_client::tokens::generate(USER, &[GROUP.to_owned()], LIFE)?;
    client
        .post(guideway_client::tokens::PATH, &token.record.manifest())
        .await?;
    Ok(SignIn {
        url: has_dashboard.then(|| format!("{}/ui/", last.api())),
        token: token.text,
    })
}
