//! The writers of Backends with `singleWriter`, for `guideway status`.

use guideway_resources::resource::{Backend, WriterStatus};
use guideway_system::text::columns;
use serde::Serialize;

#[derive(Debug, Serialize)]
pub(super) struct Writer {
    backend: String,
    #[serde(flatten)]
    status: WriterStatus,
}

pub(super) fn of_list(backends: Vec<Backend>) -> Vec<Writer> {
    let writers = backends.into_iter().filter_map(|backend| {
        Some(Writer {
            backend: format!("{}/{}", backend.metadata.namespace, backend.metadata.name),
            status: backend.status.writer?,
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
