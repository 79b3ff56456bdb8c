//! The sink that administrative requests between nodes are audited to.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use guideway_model::admin_request::Errand;

/// Writes one errand down.
pub type WriteErrand = Box<dyn FnOnce(Errand) + Send>;

/// Takes a place for the line of an errand; the error says why there is none.
pub type Ledger = Arc<dyn Fn() -> BoxFuture<'static, Result<WriteErrand, String>> + Send + Sync>;

/// A [`Ledger`] that writes nothing.
pub fn no_ledger() -> Ledger {
    Arc::new(|| Box::pin(async { Ok(Box::new(|_| ()) as WriteErrand) }))
}
