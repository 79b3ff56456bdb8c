//! The `.tar.gz` file.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use guideway_resources::meta::Timestamp;
use guideway_system::private_file::write_private_bytes;
use guideway_system::text::terminal;

use super::credentials;

/// The directory that holds every file.
const ROOT: &str = "guideway-support";

/// Text files by path. There is no way to add one that skips [`credentials::redact`].
#[derive(Default)]
pub(super) struct Archive(BTreeMap<String, String>);

impl Archive {
    pub(super) fn add(&mut self, path: &str, text: &str) {
        let text = credentials::redact(text);
        // JSON has its own escapes.
        let is_json = path.ends_with(".json");
        let text = if is_json {
            text
        } else {
            terminal::lines(&text).into_owned()
        };
        self.0.insert(format!("{ROOT}/{path}"), text);
    }

    /// Replaces `path` atomically. `tar` refuses a file name that leaves the archive's directory.
    pub(super) fn write(&self, path: &Path, time: Timestamp) -> io::Result<()> {
        let mut builder = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        for (name, text) in &self.0 {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o600);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(u64::try_from(time.unix_seconds).unwrap_or_default());
            builder.append_data(&mut header, name, text.as_bytes())?;
        }
        write_private_bytes(path, &builder.into_inner()?.finish()?)
    }
}
