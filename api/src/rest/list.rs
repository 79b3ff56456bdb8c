//! List requests: pagination, versions and selectors. Responses are streamed, so they are never buffered whole.

mod history;
mod token;

use std::sync::Arc;

use axum::body::Body;
use axum::http::Response;
use bytes::Bytes;
use futures_util::stream;
use guideway_resources::{Kind, Object, parts};
use guideway_state::State;
use serde_json::{Map, Value};

use crate::context::Server;
use crate::http::limits::Permit;
use crate::http::query::{Freshness, ListParameters};
use crate::http::response;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::rest::secrets::decrypted;
use crate::rest::services;

pub(crate) use self::history::objects_at;
use self::token::PageToken;

/// Objects per response chunk.
const CHUNK: usize = 128;

/// One page of a list.
struct Page {
    objects: Vec<Object>,
    version: u64,
    continue_token: Option<String>,
}

/// Handles a list of a stored kind.
pub(crate) async fn list(
    server: &Server,
    target: &Target,
    kind: Kind,
    parameters: &ListParameters,
    permit: Permit,
) -> Result<Response<Body>, Status> {
    let token = parameters
        .continue_token
        .as_deref()
        .map(PageToken::decode)
        .transpose()?;
    let freshness = match token.as_ref().and_then(|token| token.version) {
        Some(version) => Freshness::NotOlderThan(version),
        None => parameters.freshness,
    };
    let state = services::state(server, target, freshness).await?;
    let page = page(
        &state,
        target,
        kind,
        parameters,
        token.as_ref(),
        server.limits.list_page,
    )?;
    for object in &page.objects {
        services::check_readable(&state, target, object)?;
    }
    stream_page(server, target, page, permit)
}

fn page(
    state: &Arc<State>,
    target: &Target,
    kind: Kind,
    parameters: &ListParameters,
    token: Option<&PageToken>,
    max: usize,
) -> Result<Page, Status> {
    let version = match (token, parameters.freshness) {
        (Some(token), _) => token.version.unwrap_or(state.revision()),
        (None, Freshness::Exact(version)) => version,
        (None, _) => state.revision(),
    };
    let after = token.map(|token| token.after(kind));
    let selected = objects_at(state, version, kind, target.namespace.as_deref(), after.as_ref())
        .map_err(|expired| too_old(expired.oldest, version, token))?
        .filter(|object| parameters.selector.matches(object.meta()))
        .filter(|object| !parameters.omits_parts || parts::owner(object).is_none());
    let Some(limit) = parameters.limit else {
        return Ok(Page {
            objects: selected.collect(),
            version,
            continue_token: None,
        });
    };
    let limit = limit.min(max);
    let mut objects: Vec<Object> = selected.take(limit + 1).collect();
    let more = objects.len() > limit;
    objects.truncate(limit);
    let continue_token = objects.last().filter(|_| more).map(|last| {
        PageToken {
            version: Some(version),
            namespace: last.meta().namespace.clone(),
            name: last.meta().name.clone(),
        }
        .encode()
    });
    Ok(Page {
        objects,
        version,
        continue_token,
    })
}

fn too_old(oldest: u64, version: u64, token: Option<&PageToken>) -> Status {
    match token {
        None => Status::expired(
            format!("The resourceVersion for the provided list is too old: {version}; the oldest kept is {oldest}"),
            None,
        ),
        Some(token) => {
            let present = PageToken {
                version: None,
                ..token.clone()
            };
            Status::expired(
                "The provided continue parameter is too old to display a consistent list result. You can start a new \
                 list without the continue parameter, or use the continue token in this response to retrieve the \
                 remainder of the results from the present state",
                Some(present.encode()),
            )
        }
    }
}

/// `metadata` of a list.
pub(crate) fn list_metadata(version: impl ToString, continue_token: Option<&str>) -> Value {
    let mut metadata = Map::from_iter([("resourceVersion".to_owned(), Value::from(version.to_string()))]);
    if let Some(token) = continue_token {
        metadata.insert("continue".to_owned(), Value::from(token));
    }
    Value::Object(metadata)
}

/// Streams a page at the client's pace, holding the permit until the end. A Secret that cannot be decrypted gives an
/// error response in the first chunk, and aborts the body in later ones, so that the list never looks complete.
fn stream_page(server: &Server, target: &Target, page: Page, permit: Permit) -> Result<Response<Body>, Status> {
    let metadata = list_metadata(page.version, page.continue_token.as_deref());
    let mut head = target.view.list(target, metadata, Vec::new()).to_string();
    let (cluster, target) = (Arc::clone(&server.cluster), target.clone());
    // Remove the closing brackets, so that items can be appended to the empty array.
    head.truncate(head.len() - "]}".len());
    let objects = page.objects;
    let last = objects.len().div_ceil(CHUNK);
    let mut chunks = (0..=last).map(move |chunk| {
        let _held = &permit;
        let mut bytes = if chunk == 0 {
            head.clone().into_bytes()
        } else {
            Vec::new()
        };
        let from = chunk * CHUNK;
        for (index, object) in objects.iter().enumerate().skip(from).take(CHUNK) {
            if index > 0 {
                bytes.push(b',');
            }
            let object = decrypted(cluster.sealer(), object)?;
            let item = target.view.item(&target, object.encode(target.version));
            bytes.extend_from_slice(item.to_string().as_bytes());
        }
        if chunk == last {
            bytes.extend_from_slice(b"]}");
        }
        Ok::<Bytes, Status>(Bytes::from(bytes))
    });
    let first = chunks.next().transpose()?;
    let rest = chunks.map(|chunk| chunk.map_err(|_logged| std::io::Error::other("failed to decrypt a Secret")));
    let body = stream::iter(first.map(Ok).into_iter().chain(rest));
    Ok(response::stream(Body::from_stream(body)))
}
