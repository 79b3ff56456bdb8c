//! `guideway get --watch`. It polls, because sessions, statistics and the other computed types have no watch.

use std::collections::BTreeMap;
use std::time::Duration;

use guideway_client::Client;
use guideway_system::text::stdout;
use guideway_wire::object_head::ObjectHead;
use hyper::StatusCode;
use serde_json::Value;

use super::{Format, Found, GetArgs, GetError, read, render};
use crate::exit::Failure;
use crate::selection::Selected;
use crate::wait::report;

const INTERVAL: Duration = Duration::from_secs(1);

/// The last printed form of each object, by namespace and `TYPE/NAME`.
type Shown = BTreeMap<(String, String), Value>;

/// Runs until standard output is closed.
pub(super) async fn run<'a>(
    client: &Client,
    args: &GetArgs,
    selected: &[Selected<'a>],
    mut found: Vec<Found<'a>>,
) -> Result<(), Failure> {
    let (mut shown, mut headers) = (Shown::new(), !args.no_headers);
    loop {
        keep_changes(&mut found, &mut shown);
        if found.iter().any(|(_, listing)| !listing.items.is_empty()) {
            let marker = if args.output == Format::Yaml { "---\n" } else { "" };
            let text = render(args, found, false, std::mem::take(&mut headers))?;
            if !stdout::write(&format!("{marker}{text}")).map_err(Failure::Output)? {
                return Ok(());
            }
        }
        found = next(client, args, selected).await?;
    }
}

async fn next<'a>(client: &Client, args: &GetArgs, selected: &[Selected<'a>]) -> Result<Vec<Found<'a>>, GetError> {
    let mut has_warned = false;
    'poll: loop {
        tokio::time::sleep(INTERVAL).await;
        let mut found = Vec::new();
        for one in selected {
            match read(client, args, std::slice::from_ref(one)).await {
                Ok(listings) => found.extend(listings),
                Err(error) if error.has_status(StatusCode::NOT_FOUND) => {}
                Err(error) if error.is_transient() => {
                    if !std::mem::replace(&mut has_warned, true) {
                        report(&format!("{error}; retrying"));
                    }
                    continue 'poll;
                }
                Err(error) => return Err(error.into()),
            }
        }
        return Ok(found);
    }
}

/// Removes the objects that are as they were last shown, and reports those that are gone.
fn keep_changes(found: &mut [Found<'_>], shown: &mut Shown) {
    let mut gone = std::mem::take(shown);
    for (resource, listing) in found {
        let age = listing.columns.iter().position(|column| column.name == "Age");
        listing.items.retain(|item| {
            let metadata = ObjectHead::of(item.get("object").unwrap_or(item)).metadata;
            let mut form = item.get("cells").unwrap_or(item).clone();
            if let Some(cell) = age.and_then(|age| form.get_mut(age)) {
                *cell = Value::Null;
            }
            let key = (metadata.namespace, resource.reference(&metadata.name));
            let has_changed = gone.remove(&key).as_ref() != Some(&form);
            shown.insert(key, form);
            has_changed
        });
    }
    gone.keys()
        .for_each(|(_, reference)| report(&format!("{reference} deleted")));
}
