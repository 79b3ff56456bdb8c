//! The Drain of a node.

use guideway_client::change_set::delete_all;
use guideway_client::list::read_all;
use guideway_client::nodes::NODES;
use guideway_client::{Client, RequestError};
use guideway_resources::meta::ConditionStatus;
use guideway_resources::resource::{Drain, Drained};
use guideway_system::text::percent::encoded;
use guideway_wire::node::NodeBody;
use guideway_wire::server::DrainOptions;
use serde_json::json;

use super::{DrainArgs, DrainError, Target};
use crate::manifest;
use crate::wait::{Progress, condition};

const DRAINS: &str = "/apis/guideway.dev/v1alpha1/drains";

/// The node's Drains, whoever created them.
pub(super) async fn find(client: &Client, node: &str) -> Result<Vec<Drain>, RequestError> {
    let mut drains: Vec<Drain> = read_all(client, DRAINS, None).await?;
    drains.retain(|drain| drain.spec.target.drained() == Some(Drained::Node(node)));
    Ok(drains)
}

/// Creates or updates the Drain, and returns the warnings.
pub(super) async fn drain(client: &Client, node: &str, args: &DrainArgs) -> Result<Vec<String>, DrainError> {
    let stored = find(client, node).await?.into_iter().next();
    let mut spec = json!(args.options(stored.as_ref().map(|drain| DrainOptions::from(&drain.spec))));
    spec["target"] = json!({"node": {"name": node}});
    if let Some(drain) = stored {
        let path = format!("{DRAINS}/{}", encoded(&drain.metadata.name));
        let drain = manifest::object("guideway.dev/v1alpha1", "Drain", &json!(drain.metadata), &spec);
        return Ok(client.put_warned(&path, &drain).await?.1);
    }
    // With --force the API would store a Drain of an unknown node. Here that is a typing error.
    if !client.has(&format!("{NODES}/{}", encoded(node))).await? {
        return Err(Target::Node(node.to_owned()).missing());
    }
    let name = format!("node-{node}")
        .to_lowercase()
        .replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let drain = manifest::object(
        "guideway.dev/v1alpha1",
        "Drain",
        &json!({"name": name.trim_end_matches('-')}),
        &spec,
    );
    Ok(client.post_warned(DRAINS, &drain).await?.1)
}

/// Deletes the Drains, and returns the warnings; `None` if there was none.
pub(super) async fn undrain(client: &Client, node: &str) -> Result<Option<Vec<String>>, RequestError> {
    let drains = find(client, node).await?;
    let reference =
        |drain: &Drain| manifest::reference("guideway.dev/v1alpha1", "Drain", &json!({"name": drain.metadata.name}));
    match drains.is_empty() {
        true => Ok(None),
        false => Ok(Some(
            delete_all(client, &Vec::from_iter(drains.iter().map(reference)), "").await?,
        )),
    }
}

/// What a Drain waits for; `None` once it is complete.
pub(super) fn awaited(drain: &Drain) -> Option<String> {
    let (status, message) = condition(&drain.status.conditions, "Drained");
    (status != ConditionStatus::True).then(|| message.to_owned())
}

pub(super) async fn poll_service(client: &Client, name: &str) -> Result<Progress<&'static str>, RequestError> {
    let Some(NodeBody { status }) = client.find(&format!("{NODES}/{}", encoded(name))).await? else {
        return Ok(Progress::Done("is no longer drained, and is not a member"));
    };
    Ok(
        match status.conditions.iter().find(|condition| condition.status != "True") {
            Some(condition) => Progress::Pending(format!("node {name} is not ready: {}", condition.message)),
            None => Progress::Done("is in service"),
        },
    )
}
