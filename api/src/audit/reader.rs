//! Reads the audit log from its end.

use std::borrow::Cow;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use serde_json::{Map, Value};

use super::file::numbered;
use crate::ports::{AuditLine, AuditPage, AuditPlace, AuditQuery, AuditTest};

/// Bytes that one question looks at; the answer then says where to go on.
const BYTES: u64 = 4 << 20;
/// Bytes that are read at once.
const BLOCK: u64 = 64 << 10;
/// Longest line that is looked at as one. Those of this log are shorter.
const LONGEST: usize = 1 << 20;

/// The newest lines that are wanted, in the file and those put aside.
pub(super) fn newest(path: &Path, kept: u32, query: &AuditQuery) -> io::Result<AuditPage> {
    let since = query.since.to_string();
    let mut page = AuditPage::default();
    let (mut before, mut read, mut last) = (query.before, 0, None);
    for number in 0..=kept {
        let Some((file, id, length)) = open(&numbered(path, number))? else {
            continue;
        };
        // Put aside while it was read, it comes once more.
        if last.replace(id) == Some(id) {
            continue;
        }
        let end = match before {
            Some(place) if place.file != id => continue,
            Some(place) => place.offset.min(length),
            None => length,
        };
        before = None;
        let mut lines = Backward::new(file, end);
        while let Some((offset, line)) = lines.next()? {
            let place = AuditPlace { file: id, offset };
            if let Ok(fields) = serde_json::from_slice::<Map<String, Value>>(&line) {
                let line = AuditLine { place, fields };
                if line.time() < since.as_str() {
                    return Ok(page);
                }
                // A clock can have been set back.
                if page.reached.is_empty() || line.time() < page.reached.as_str() {
                    line.time().clone_into(&mut page.reached);
                }
                if query.tests.iter().all(|test| holds(test, &line.fields)) {
                    page.lines.push(line);
                }
            }
            if page.lines.len() >= query.limit || read + (end - lines.begin) >= BYTES {
                page.next = Some(place);
                return Ok(page);
            }
        }
        read += end;
    }
    Ok(page)
}

/// A file with its number and its length; `None` if there is none, or if it is no file that could be read again.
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

fn holds(test: &AuditTest, fields: &Map<String, Value>) -> bool {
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

/// The lines of a file, the last one first.
struct Backward {
    file: File,
    /// Bytes of the file before those that are read.
    begin: u64,
    /// What is read and not given out.
    rest: Vec<u8>,
}

impl Backward {
    fn new(file: File, end: u64) -> Backward {
        Backward {
            file,
            begin: end,
            rest: Vec::new(),
        }
    }

    /// A line without its end, and where it begins. Behind the last end of a line there is an empty one.
    fn next(&mut self) -> io::Result<Option<(u64, Vec<u8>)>> {
        loop {
            if let Some(end) = self.rest.iter().rposition(|byte| *byte == b'\n') {
                let line = self.rest.split_off(end + 1);
                self.rest.truncate(end);
                return Ok(Some((self.begin + end as u64 + 1, line)));
            }
            if self.begin == 0 || self.rest.len() > LONGEST {
                let line = std::mem::take(&mut self.rest);
                return Ok((!line.is_empty()).then_some((self.begin, line)));
            }
            let size = self.begin.min(BLOCK);
            let mut block = vec![0; usize::try_from(size).unwrap_or_default()];
            self.file.read_exact_at(&mut block, self.begin - size)?;
            self.begin -= size;
            block.append(&mut self.rest);
            self.rest = block;
        }
    }
}
