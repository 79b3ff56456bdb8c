//! The ends of the audit log and the access log.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use guideway_api::AuditLog;
use guideway_api::ports::AuditQuery;
use guideway_resources::meta::{Timestamp, UnixMillis};
use serde_json::Value;

const AUDIT_LINES: usize = 1000;
const ACCESS_LOG_BYTES: u64 = 1 << 20;

/// The newest entries, oldest first. Those of writes lose their message, which may quote a rejected value.
pub(super) fn audit(log: Option<&AuditLog>) -> io::Result<String> {
    let query = AuditQuery {
        tests: Vec::new(),
        since: Timestamp::from(UnixMillis(0)),
        limit: AUDIT_LINES,
        before: None,
    };
    let log = log.ok_or_else(|| io::Error::other("the node is starting"))?;
    let page = log.newest(&query)?;
    let page = page.ok_or_else(|| io::Error::other("audit.to is \"off\""))?;
    let mut text = String::new();
    for mut line in page.lines.into_iter().rev() {
        if line.fields.get("event").is_some_and(|event| event == "write") {
            line.fields.shift_remove("message");
        }
        text += &Value::Object(line.fields).to_string();
        text.push('\n');
    }
    Ok(text)
}

/// The whole lines at the end of a file.
pub(super) fn tail(path: &Path) -> io::Result<String> {
    // Reading a pipe would take lines from its real reader.
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("access_log.to is not a regular file"));
    }
    let mut file = File::open(path)?;
    let start = file.metadata()?.len().saturating_sub(ACCESS_LOG_BYTES);
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.take(ACCESS_LOG_BYTES).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    Ok(text.split_inclusive('\n').skip(usize::from(start > 0)).collect())
}
