//! Tells the user when a command has failed on a node of an older release, whose own errors cannot name that cause.

use std::sync::OnceLock;
use std::time::Duration;

use guideway_client::{Access, Client};
use serde::Deserialize;

const TIMEOUT: Duration = Duration::from_secs(1);

/// The API that this process has used.
static USED: OnceLock<Access> = OnceLock::new();

/// The response to `GET /version`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    /// Such as `v1.32.0+guideway-0.5.0`.
    git_version: String,
}

pub(crate) fn remember(access: &Access) {
    USED.get_or_init(|| access.clone());
}

/// The note for the user, if the node answers and is older than this program.
pub(crate) async fn note() -> Option<String> {
    let client = Client::new(USED.get()?.clone(), TIMEOUT);
    let version: Version = client.read("/version").await.ok()?;
    compare(&version.git_version, env!("CARGO_PKG_VERSION"))
}

fn compare(git_version: &str, own: &str) -> Option<String> {
    let (_, release) = git_version.split_once("+guideway-")?;
    let numbers = |version: &str| Vec::from_iter(version.split('.').map_while(|part| part.parse::<u64>().ok()));
    (numbers(release) < numbers(own)).then(|| {
        format!(
            "The node runs Guideway {release}, and may lack what this command of {own} needs. Use an upgraded node with --server, or the \
             node's own command line."
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_older_release_is_noted() {
        for (release, is_noted) in [("0.5.0", true), ("0.6.0", false), ("0.10.0", false)] {
            let note = compare(&format!("v1.32.0+guideway-{release}"), "0.6.0");
            assert_eq!(note.is_some(), is_noted, "{release}");
        }
    }
}
