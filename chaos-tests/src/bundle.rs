//! Support bundles, unpacked by tar.

use std::collections::BTreeMap;
use std::path::Path;

use crate::program;

/// The text of each file, by its path below the bundle's directory.
pub fn unpack(archive: &Path) -> BTreeMap<String, String> {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let mut tar = program::command("tar");
    let names = program::must(tar.arg("-xvzf").arg(archive).arg("-C").arg(folder.path()));
    let read = |name: &str| {
        let text = std::fs::read_to_string(folder.path().join(name)).expect("a text file");
        let name = name.strip_prefix("guideway-support/").expect("one directory");
        (name.to_owned(), text)
    };
    names.lines().map(read).collect()
}
