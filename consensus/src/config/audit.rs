//! The sink that administrative requests between nodes are audited to.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use guideway_model::admin_request::Errand;

/// Writes one audit record.
pub type WriteErrand = Box<dyn FnOnce(Errand) + Send>;

/// The audit sink. A call reserves capacity for one record, or returns why it cannot.
pub type Ledger = Arc<dyn Fn() -> BoxFuture<'static, Result<WriteErrand, String>> + Send + Sync>;

/// A [`Ledger`] that writes nothing.
pub fn no_ledger() -> Ledger {
    Arc::new(|| Box::pin(async { Ok(Box::new(|_| ()) as WriteErrand) }))
}
