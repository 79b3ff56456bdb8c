//! The sink that administrative requests between nodes are audited to.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use guideway_state::admin_request::AdminRequest;

/// Writes one audit record.
pub type WriteAuditRecord = Box<dyn FnOnce(AdminRequest) + Send>;

/// The audit sink. A call reserves capacity for one record, or returns why it cannot.
pub type AdminAuditSink = Arc<dyn Fn() -> BoxFuture<'static, Result<WriteAuditRecord, String>> + Send + Sync>;

/// A [`AdminAuditSink`] that writes nothing.
pub fn no_audit_sink() -> AdminAuditSink {
    Arc::new(|| Box::pin(async { Ok(Box::new(|_| ()) as WriteAuditRecord) }))
}
