//! Records the fixtures of a release: `GUIDEWAY_BINARY=BINARY record-release DIRECTORY`. See docs/compatibility.md.
#![forbid(unsafe_code)]

use std::path::PathBuf;

use guideway_chaos_tests::released::{data, interfaces};

fn main() {
    let directory = std::env::args_os().nth(1).map(PathBuf::from);
    let directory = directory.expect("usage: GUIDEWAY_BINARY=BINARY record-release DIRECTORY");
    std::fs::create_dir(&directory).expect("the directory must be new: fixtures of a release never change");
    let facts: String = interfaces::inventory().into_iter().map(|fact| fact + "\n").collect();
    std::fs::write(directory.join(interfaces::FILE), facts).expect("written");
    data::record(&directory);
}
