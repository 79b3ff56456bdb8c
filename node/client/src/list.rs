//! Reads a collection page by page.

use guideway_system::text::percent::encoded;
use guideway_wire::table::ColumnDefinition;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{Client, RequestError};

/// Objects in one response.
const PAGE: usize = 500;

/// Objects that are read when the caller sets no limit. The listing then ends with a warning.
pub const DEFAULT_LIMIT: usize = 100_000;

/// Label and field selectors; `None` selects everything.
#[derive(Clone, Copy, Debug, Default)]
pub struct Selectors<'a> {
    pub labels: Option<&'a str>,
    pub fields: Option<&'a str>,
}

/// The pages of a list or a Table, concatenated.
#[derive(Debug, Default)]
pub struct Listing {
    /// `columnDefinitions` of a Table.
    pub columns: Vec<ColumnDefinition>,
    /// `items` of a list, or `rows` of a Table.
    pub items: Vec<Value>,
    pub warnings: Vec<String>,
}

impl Listing {
    /// Appends a list or a Table.
    pub fn add(&mut self, page: &mut Value, warnings: Vec<String>) {
        let mut take = |field: &str| match page.get_mut(field).map(Value::take) {
            Some(Value::Array(values)) => values,
            _ => Vec::new(),
        };
        if self.columns.is_empty() {
            self.columns = serde_json::from_value(take("columnDefinitions").into()).unwrap_or_default();
        }
        self.items.extend(take("items"));
        self.items.extend(take("rows"));
        for warning in warnings {
            if !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
    }
}

/// The first `limit` objects of the collection at `path`.
pub async fn list(
    client: &Client,
    path: &str,
    selectors: Selectors<'_>,
    limit: usize,
) -> Result<Listing, RequestError> {
    let parameter = |name: &str, value: Option<&str>| match value {
        Some(value) => format!("&{name}={}", encoded(value)),
        None => String::new(),
    };
    let query = parameter("labelSelector", selectors.labels) + &parameter("fieldSelector", selectors.fields);
    let joint = if path.contains('?') { '&' } else { '?' };
    let (mut listing, mut next) = (Listing::default(), String::new());
    loop {
        let wanted = PAGE.min(limit - listing.items.len());
        let url = format!("{path}{joint}limit={wanted}{query}{next}");
        let (mut page, warnings) = client.get_warned(&url).await?;
        listing.add(&mut page, warnings);
        let token = PageMetadata::token_of(&page);
        if listing.items.len() + usize::from(token.is_some()) > limit {
            listing.items.truncate(limit);
            let resource = path
                .split('?')
                .next()
                .and_then(|path| path.rsplit('/').next())
                .unwrap_or(path);
            listing
                .warnings
                .push(format!("only the first {limit} {resource} were read"));
            return Ok(listing);
        }
        if token.is_none() {
            return Ok(listing);
        }
        next = parameter("continue", token.as_deref());
    }
}

/// The objects of the collection at `path` that match a field selector.
pub async fn matching(client: &Client, path: &str, fields: Option<&str>) -> Result<Vec<Value>, RequestError> {
    let selectors = Selectors { labels: None, fields };
    Ok(list(client, path, selectors, DEFAULT_LIMIT).await?.items)
}

/// [`matching`], as objects of one type.
pub async fn read_all<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    fields: Option<&str>,
) -> Result<Vec<T>, RequestError> {
    let items = matching(client, path, fields).await?;
    Ok(serde_json::from_value(Value::Array(items))?)
}

/// One page of a list.
#[derive(Debug, Deserialize)]
pub struct Page<T> {
    pub items: Vec<T>,
    #[serde(default)]
    pub metadata: PageMetadata,
}

#[derive(Debug, Default, Deserialize)]
pub struct PageMetadata {
    /// The token of the next page; empty on the last.
    #[serde(default, rename = "continue")]
    pub next: String,
}

impl PageMetadata {
    /// The token that continues a list or a Table; `None` on its last page.
    pub fn token_of(page: &Value) -> Option<String> {
        let metadata = PageMetadata::deserialize(page.get("metadata")?).ok()?;
        (!metadata.next.is_empty()).then_some(metadata.next)
    }
}

/// The objects at `path` as the queried node knows them, which needs no quorum.
pub async fn local<T: DeserializeOwned>(client: &Client, path: &str) -> Result<Vec<T>, RequestError> {
    Ok(client
        .read::<Page<T>>(&format!("{path}?resourceVersion=0"))
        .await?
        .items)
}
