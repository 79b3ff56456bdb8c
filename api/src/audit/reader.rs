//! Reads the audit log from its end.

use std::borrow::Cow;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use guideway_log_file::numbered;
use serde_json::{Map, Value};

use crate::ports::{AuditLine, AuditPage, AuditPosition, AuditQuery, AuditTest};

/// Maximum bytes scanned per query. The response then has a cursor to continue from.
const MAX_SCAN_BYTES: u64 = 4 << 20;
/// Size of one read.
const BLOCK_BYTES: u64 = 64 << 10;
/// Longer lines are split. The audit log itself writes none.
const MAX_LINE_BYTES: usize = 1 << 20;

/// The newest matching lines in the current and rotated files.
pub(super) fn newest(path: &Path, kept: u32, query: &AuditQuery) -> io::Result<AuditPage> {
    let since = query.since.to_string();
    let mut page = AuditPage::default();
    let (mut before, mut read, mut last) = (query.before, 0, None);
    for number in 0..=kept {
        let Some((file, id, length)) = open(&numbered(path, number))? else {
            continue;
        };
        // A file that is rotated during the scan appears twice.
        if last.replace(id) == Some(id) {
            continue;
        }
        let end = match before {
            Some(position) if position.file != id => continue,
            Some(position) => position.offset.min(length),
            None => length,
        };
        before = None;
        let mut lines = ReverseLines::new(file, end);
        while let Some((offset, line)) = lines.next()? {
            let position = AuditPosition { file: id, offset };
            if let Ok(fields) = serde_json::from_slice::<Map<String, Value>>(&line) {
                let line = AuditLine {
                    place: position,
                    fields,
                };
                if line.time() < since.as_str() {
                    return Ok(page);
                }
                // The clock may have stepped backwards.
                if page.reached.is_empty() || line.time() < page.reached.as_str() {
                    line.time().clone_into(&mut page.reached);
                }
                if query.tests.iter().all(|test| matches_filter(test, &line.fields)) {
                    page.lines.push(line);
                }
            }
            if page.lines.len() >= query.limit || read + (end - lines.begin) >= MAX_SCAN_BYTES {
                page.next = Some(position);
                return Ok(page);
            }
        }
        read += end;
    }
    Ok(page)
}

/// Opens a file and returns it with its inode and length; `None` if it is missing or not a regular file.
fn open(path: &Path) -> io::Result<Option<(File, u64, u64)>> {
    let found = match std::fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        found => found?,
    };
    if !found.is_file() {
        return Ok(None);
    }
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let metadata = file.metadata()?;
    Ok(Some((file, metadata.ino(), metadata.len())))
}

fn matches_filter(test: &AuditTest, fields: &Map<String, Value>) -> bool {
    let found = match fields.get(&test.field) {
        None => Cow::default(),
        Some(Value::String(text)) => Cow::from(text),
        Some(other) => Cow::from(other.to_string()),
    };
    let short = match test.field.as_str() {
        "resource" => found.split_once('.'),
        "source" => found.rsplit_once(':'),
        _ => None,
    };
    let short = short.map(|(short, _)| short.trim_matches(['[', ']']));
    (found == test.value || short == Some(test.value.as_str())) == test.equal
}

/// Reads a file's lines in reverse.
struct ReverseLines {
    file: File,
    /// File offset of the buffered bytes.
    begin: u64,
    /// Bytes read but not yet returned.
    rest: Vec<u8>,
}

impl ReverseLines {
    fn new(file: File, end: u64) -> ReverseLines {
        ReverseLines {
            file,
            begin: end,
            rest: Vec::new(),
        }
    }

    /// The previous line's offset and contents, without the newline. A trailing newline yields an empty line.
    fn next(&mut self) -> io::Result<Option<(u64, Vec<u8>)>> {
        loop {
            if let Some(end) = self.rest.iter().rposition(|byte| *byte == b'\n') {
                let line = self.rest.split_off(end + 1);
                self.rest.truncate(end);
                return Ok(Some((self.begin + end as u64 + 1, line)));
            }
            if self.begin == 0 || self.rest.len() > MAX_LINE_BYTES {
                let line = std::mem::take(&mut self.rest);
                return Ok((!line.is_empty()).then_some((self.begin, line)));
            }
            let size = self.begin.min(BLOCK_BYTES);
            let mut block = vec![0; usize::try_from(size).unwrap_or_default()];
            self.file.read_exact_at(&mut block, self.begin - size)?;
            self.begin -= size;
            block.append(&mut self.rest);
            self.rest = block;
        }
    }
}
