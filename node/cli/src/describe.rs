//! `guideway describe`: objects with their conditions, settings in force and events.

use guideway_client::addresses::GROUP;
use guideway_client::discovery::{self, Resource};
use guideway_client::list::read_all;
use guideway_client::{self as client, Client, RequestError};
use guideway_system::text::{columns, terminal};
use guideway_wire::object_head::{HeadMetadata, ObjectHead};
use guideway_wire::{effective_policy::EffectivePolicyBody, event::EventBody, name_of};
use serde_json::Value;

use super::configuration::without_server_fields;
use super::exit::Failure;
use super::format::Output;
use super::get::GetError;
use super::output::{first_names, print};
use super::selection::{SelectionArgs, require};

/// Each object costs a request for its events.
const MAX_OBJECTS: usize = 200;

const KINDS_WITH_SETTINGS: [&str; 6] = [
    "ExposedService",
    "Gateway",
    "ListenerSet",
    "TCPRoute",
    "UDPRoute",
    "TLSRoute",
];

pub(super) async fn execute(client: &Client, args: &SelectionArgs) -> Result<(), Failure> {
    let resources = discovery::resources(client).await.map_err(GetError::from)?;
    let mut descriptions = Vec::new();
    for one in args.select(&resources)? {
        require(one.resource, if one.name.is_some() { "get" } else { "list" })?;
        let described = async {
            let objects = match one.name {
                Some(name) => vec![client.get(&one.resource.object(&args.namespace, name)).await?],
                None => {
                    let listing = args.list(client, &one, MAX_OBJECTS).await?;
                    client::warn(&listing.warnings);
                    listing.items
                }
            };
            for object in objects {
                descriptions.push(describe(client, one.resource, object).await);
            }
            Ok::<_, RequestError>(())
        };
        described.await.map_err(GetError::from)?;
    }
    if descriptions.is_empty() {
        super::wait::report("No objects found.");
    }
    print(&terminal::lines(&descriptions.join("\n")))
}

async fn describe(client: &Client, resource: &Resource, mut object: Value) -> String {
    let mut conditions = vec![["OF", "TYPE", "STATUS", "REASON", "MESSAGE"].map(str::to_owned)];
    let mut status = object["status"].take();
    take_conditions(&mut status, "-", &mut conditions);
    let metadata = ObjectHead::of(&object).metadata;
    let events = events(client, resource, &metadata).await;
    let settings = settings(client, resource, &metadata).await;
    let mut object = without_server_fields(object);
    if resource.kind == "Secret" {
        let values = object["data"]
            .as_object_mut()
            .into_iter()
            .flat_map(|data| data.values_mut());
        values.for_each(|value| *value = "(redacted)".into());
    }
    if status.as_object().is_some_and(|fields| !fields.is_empty()) {
        object["status"] = status;
    }
    let mut text = Output::Yaml.document(&object).unwrap_or_default();
    if conditions.len() > 1 {
        text += &format!("Conditions:\n{}", columns::aligned(&conditions, "  "));
    }
    text += &match settings {
        Ok(rows) if rows.len() > 1 => format!("Settings in force:\n{}", columns::aligned(&rows, "  ")),
        Ok(_) => String::new(),
        Err(error) => format!("Settings in force: {}\n", error.message()),
    };
    text + &match events {
        Ok(rows) if rows.len() > 1 => format!("Events:\n{}", columns::aligned(&rows, "  ")),
        Ok(_) => "Events: none\n".to_owned(),
        Err(error) => format!("Events: {}\n", error.message()),
    }
}

/// Moves the conditions of a status, and of its listeners, parents and ancestors, to the rows.
fn take_conditions(status: &mut Value, owner: &str, rows: &mut Vec<[String; 5]>) {
    let Some(fields) = status.as_object_mut() else {
        return;
    };
    for condition in fields
        .shift_remove("conditions")
        .iter()
        .filter_map(Value::as_array)
        .flatten()
    {
        let [kind, holds, reason, message] =
            ["type", "status", "reason", "message"].map(|field| text(&condition[field]));
        rows.push([owner.to_owned(), kind, holds, reason, message]);
    }
    for part in fields.values_mut().filter_map(Value::as_array_mut).flatten() {
        let names = [&part["name"], &part["parentRef"]["name"], &part["ancestorRef"]["name"]];
        let name = names.into_iter().find_map(Value::as_str).unwrap_or("-").to_owned();
        take_conditions(part, &name, rows);
    }
}

async fn settings(
    client: &Client,
    resource: &Resource,
    metadata: &HeadMetadata,
) -> Result<Vec<[String; 4]>, RequestError> {
    let mut rows = vec![["SETTING", "SOURCE", "APPLIES TO", "VALUE"].map(str::to_owned)];
    if !KINDS_WITH_SETTINGS.contains(&resource.kind.as_str()) {
        return Ok(rows);
    }
    let HeadMetadata { namespace, name, .. } = metadata;
    let kind = resource.kind.to_lowercase();
    let path = format!("{GROUP}/namespaces/{namespace}/effectivepolicies/{kind}.{name}");
    let Some(EffectivePolicyBody { status, .. }) = client.find(&path).await? else {
        return Ok(rows);
    };
    for setting in status.settings {
        let value = setting.value.unwrap_or_else(|| "(you may not read it)".to_owned());
        rows.push([setting.field, setting.source, first_names(&setting.applies_to), value]);
    }
    Ok(rows)
}

async fn events(
    client: &Client,
    resource: &Resource,
    metadata: &HeadMetadata,
) -> Result<Vec<[String; 4]>, RequestError> {
    let path = match metadata.namespace.as_str() {
        "" => "/api/v1/events".to_owned(),
        namespace => format!("/api/v1/namespaces/{namespace}/events"),
    };
    let selector = format!(
        "involvedObject.kind={},involvedObject.name={}",
        resource.kind, metadata.name
    );
    let events: Vec<EventBody> = read_all(client, &path, Some(&selector)).await?;
    let row = |event: EventBody| {
        [
            event.last_timestamp.to_string(),
            name_of(event.severity),
            event.reason.to_string(),
            event.message,
        ]
    };
    let mut rows = Vec::from_iter(events.into_iter().map(row));
    rows.sort();
    rows.insert(0, ["TIME", "TYPE", "REASON", "MESSAGE"].map(str::to_owned));
    Ok(rows)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
