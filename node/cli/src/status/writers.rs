//! The writers of Backends with `singleWriter`, for `guideway status`.

use guideway_client::nodes::items;
use guideway_resources::resource::WriterStatus;
use guideway_system::text::columns;
use serde::Serialize;
use serde_json::Value;

#[derive(Debug, Serialize)]
pub(super) struct Writer {
    backend: String,
    #[serde(flatten)]
    status: WriterStatus,
}

pub(super) fn of_list(backends: &Value) -> Vec<Writer> {
    let writers = items(backends).filter_map(|backend| {
        let [namespace, name] = ["namespace", "name"].map(|field| backend["metadata"][field].as_str());
        Some(Writer {
            backend: format!("{}/{}", namespace?, name?),
            status: serde_json::from_value(backend["status"].get("writer")?.clone()).ok()?,
        })
    });
    writers.collect()
}

/// Empty if there are none.
pub(super) fn table(writers: &[Writer]) -> String {
    if writers.is_empty() {
        return String::new();
    }
    let mut rows = vec![["BACKEND", "WRITER", "EPOCH", "SINCE"].map(str::to_owned)];
    rows.extend(writers.iter().map(|Writer { backend, status }| {
        let writer = status
            .endpoint
            .map_or_else(|| "NONE".to_owned(), |endpoint| endpoint.to_string());
        [
            backend.clone(),
            writer,
            status.epoch.to_string(),
            status.since.to_string(),
        ]
    }));
    format!("\n{}", columns::aligned(&rows, ""))
}
